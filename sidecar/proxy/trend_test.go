package proxy

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/resp"
	"ringside/shard"
)

func TestTrend(t *testing.T) {
	var tr trend
	see := func(n int, missed bool) {
		for range n {
			tr.saw(missed)
		}
	}
	skipped := func() (n int) {
		for range 10 * trendTries {
			if tr.inVain() {
				n++
			}
		}
		return n
	}
	for _, step := range []struct {
		what   string
		misses int
		hits   int
		want   int
	}{
		{"nothing is known", 0, 0, 0},
		{"some misses", 100, 0, 0},
		{"misses alone", 1000, 0, 10 * (trendTries - 1)},
		{"a hit among them", 0, 1, 10 * (trendTries - 1)},
		{"some hits", 0, 5, 0},
		{"hits alone", 0, 5000, 0},
	} {
		see(step.misses, true)
		see(step.hits, false)
		if got := skipped(); got != step.want {
			t.Errorf("%s: %d of %d did not ask, want %d", step.what, got, 10*trendTries, step.want)
		}
	}
	see(1000, true)
	if tr.refused(); tr.inVain() {
		t.Error("after a refusal entries are not asked for")
	}
}

// When hardly any row is cached their entries are hardly asked for by the loop, until some are there, or rows cannot be read otherwise.
func TestEntriesAreNotAskedForInVain(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	server := redis.NewClient(&redis.Options{Addr: b.caches[0].Addr()})
	defer server.Close()
	asked := func(command string) (n int) {
		for line := range strings.Lines(server.Info(context.Background(), "commandstats").Val()) {
			_, _ = fmt.Sscanf(line, "cmdstat_"+command+":calls=%d", &n) // it is in one of them, or there were none
		}
		return n
	}
	b.rows.set("user:1", `"one"`)
	w := b.dial()
	read := func(n int, want string) {
		t.Helper()
		for range n {
			w.write(string(resp.AppendCommandString(nil, "GET", "user:1")))
			if got := w.reply(); got != want {
				t.Fatalf("%q, want %q", got, want)
			}
		}
	}
	read(600, bulk(`"one"`))
	before := asked("get")
	const n = 10 * trendTries
	read(n, bulk(`"one"`))
	if got := asked("get") - before; got != n/trendTries {
		t.Errorf("%d of %d entries were asked for", got, n)
	}
	before = asked("mget")
	for range trendTries {
		w.write(string(resp.AppendCommandString(nil, "MGET", "user:1", "user:2")))
		if got, want := w.reply(), "*2\r\n"+bulk(`"one"`)+"$-1\r\n"; got != want {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	if got := asked("mget") - before; got != 1 {
		t.Errorf("%d of %d commands asked for their entries", got, trendTries)
	}

	// A row that cannot be loaded may be cached.
	b.rows.mu.Lock()
	b.rows.read = func(string) *Row { return &Row{Err: shard.ErrOverloaded} }
	b.rows.mu.Unlock()
	b.put("user:1", `"cached"`, cache.KindValue)
	refusals := 0
	for range trendTries {
		w.write(string(resp.AppendCommandString(nil, "GET", "user:1")))
		if got := w.reply(); got != bulk(`"cached"`) {
			refusals++
		}
	}
	if refusals > 1 {
		t.Errorf("a cached row was refused %d times", refusals)
	}
}
