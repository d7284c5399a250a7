package schema

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
)

// fakeShard has one built-in function, and notes the steps that it is asked for.
type fakeShard struct {
	stamp, fixed int
	steps        []string
	held         chan struct{} // if set, a description waits for it after it has been made
}

func (f *fakeShard) CatalogStamp(context.Context, string) (string, error) {
	f.steps = append(f.steps, "stamp")
	return fmt.Sprint(f.stamp), nil
}

func (f *fakeShard) SystemCatalog(context.Context, string) (string, []byte, error) {
	f.steps = append(f.steps, "whole")
	if f.held != nil {
		<-f.held
	}
	return fmt.Sprint(f.stamp), fmt.Appendf(nil, `{"fixed": "%d", "functions": [{"oid": 1}], "results": {}}`, f.fixed), nil
}

func (f *fakeShard) ReadCatalogs(_ context.Context, _, sql string) ([]byte, error) {
	if sql == pgcatalog.RoutingChangesSQL {
		f.steps = append(f.steps, "routing")
		return fmt.Appendf(nil, `%d {"fixed": "%d"}`, f.stamp, f.fixed), nil
	}
	f.steps = append(f.steps, "results")
	return fmt.Appendf(nil, `%d {"fixed": "%d", "results": {}}`, f.stamp, f.fixed), nil
}

func TestAReadingStopsAtTheFirstStepThatFindsNoChange(t *testing.T) {
	var shard fakeShard
	w := &Watcher{Shards: &shard}
	for _, step := range []struct {
		name    string
		state   fakeShard
		refresh func(context.Context, string) (*Snapshot, error)
		want    string
	}{
		{"the start", fakeShard{}, w.Refresh, "whole"},
		{"nothing", fakeShard{}, w.Refresh, "stamp"},
		{"DDL", fakeShard{stamp: 1}, w.Refresh, "stamp routing"},
		{"the first cached table", fakeShard{stamp: 1}, w.RefreshWithResults, "results"},
		{"more DDL", fakeShard{stamp: 2}, w.Refresh, "stamp results"},
		{"an upgrade", fakeShard{stamp: 3, fixed: 1}, w.Refresh, "stamp results whole"},
	} {
		shard = step.state
		snapshot, err := step.refresh(t.Context(), "s1")
		if err != nil || snapshot.Stamp != fmt.Sprint(shard.stamp) || len(snapshot.Functions) != 1 {
			t.Fatalf("after %s: %+v, %v", step.name, snapshot, err)
		}
		if got := strings.Join(shard.steps, " "); got != step.want {
			t.Errorf("after %s the steps are %q, want %q", step.name, got, step.want)
		}
	}
}
