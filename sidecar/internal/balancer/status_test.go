package balancer

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

func TestSwitchingOnIsRefusedWhereItCannotWork(t *testing.T) {
	t.Parallel()
	for want, shards := range map[string][]topology.Shard{
		"has no shards":                  nil,
		"run `ringside cluster upgrade`": {{Name: "s1", Weight: 1, DSN: "a"}},
	} {
		top, err := topology.Bootstrap(nil, shards)
		if err != nil {
			t.Fatal(err)
		}
		held := &topology.Holder{}
		held.Publish(top)
		b := New(Deps{
			Topology: held, Refresh: func(context.Context) {}, Log: slog.New(slog.DiscardHandler),
			Journal: func(context.Context) (*catalog.Catalog, error) { return nil, errors.New("the catalog was asked") },
		}, prometheus.NewRegistry())
		_, err = b.Switch(t.Context(), true)
		if _, refused := errors.AsType[*topology.Refusal](err); !refused || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want a refusal with %q", err, want)
		}
	}
}

func TestLastMove(t *testing.T) {
	t.Parallel()
	part := func(move int64, to string, state catalog.PartState, cancel bool) catalog.Part {
		return catalog.Part{NewPart: catalog.NewPart{From: "s1", To: to}, Count: 5, Move: move, State: state, Cancel: cancel}
	}
	for _, test := range []struct {
		last   catalog.PartState
		cancel bool
		want   string
	}{
		{catalog.PartDone, false, "done"},
		{catalog.PartWaiting, false, "running"},
		{catalog.PartRunning, true, "running"},
		{catalog.PartFailed, false, "failed"},
		{catalog.PartCancelled, true, "cancelled"},
	} {
		got := lastMove(1, []catalog.Part{
			part(2, "s4", catalog.PartRunning, false), part(1, "s2", catalog.PartDone, test.cancel),
			part(1, "s3", catalog.PartDone, test.cancel), part(1, "s2", test.last, test.cancel),
		})
		if got.State != test.want || got.What != "10 vnodes from s1 to s2, 5 vnodes from s1 to s3" {
			t.Errorf("%+v, want %s", got, test.want)
		}
	}
}
