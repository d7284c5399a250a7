package tables

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig/bubble"
	"ringside/internal/tabletoken"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

func TestWhichRoundPausesATable(t *testing.T) {
	// In a round of 10 s, sidecar a counts the commits and b the hits.
	type round struct {
		commits, hits     uint64
		silent, restarted bool // b
		state             topology.CacheState
	}
	losing, idle := round{commits: 100, hits: 99}, round{}
	silent, restarted := round{commits: 100, silent: true}, round{commits: 100, restarted: true}
	for name, test := range map[string]struct {
		rounds []round
		due    int // the first round that pauses it, from 1; 0: none
	}{
		"three in a row":              {[]round{losing, losing, losing}, 3},
		"as many hits as commits":     {slices.Repeat([]round{{commits: 500, hits: 500}}, 4), 0},
		"fewer than ten a second":     {slices.Repeat([]round{{commits: 99}}, 4), 0},
		"a quiet round begins anew":   {[]round{losing, losing, idle, losing, losing, losing}, 6},
		"a silent sidecar":            {[]round{losing, silent, silent, losing, losing}, 5},
		"it had the hits":             {[]round{losing, losing, {commits: 100, hits: 900, silent: true}, losing, losing}, 0},
		"the rate covers its silence": {[]round{losing, losing, {silent: true}, losing}, 0},
		"a restart":                   {[]round{losing, restarted, losing, losing}, 4},
		"it is paused already":        {slices.Repeat([]round{{commits: 500, state: topology.CachePausing}}, 4), 0},
	} {
		id, now := tabletoken.Of("public.t"), time.Unix(0, 0)
		var seen losses
		a, b, boot, got := tabletoken.Counts{Commits: 1e6}, tabletoken.Counts{Hits: 5}, "1", 0
		for i, r := range append([]round{idle}, test.rounds...) {
			a.Commits, b.Hits, now = a.Commits+r.commits, b.Hits+r.hits, now.Add(backoffRound)
			if r.restarted {
				b, boot = tabletoken.Counts{}, "2"
			}
			answers := map[string]Usage{"a": {"1", map[tabletoken.ID]tabletoken.Counts{id: a}}}
			if !r.silent {
				answers["b"] = Usage{boot, map[tabletoken.ID]tabletoken.Counts{id: b}}
			}
			tables := []topology.CachedTable{
				{Name: "public.quiet", State: topology.CacheOn}, {Name: "public.t", State: cmp.Or(r.state, topology.CacheOn)},
			}
			var due []string
			if seen, due = seen.after(tables, answers, r.silent, now); got == 0 && len(due) > 0 {
				if got = i; !slices.Equal(due, []string{"public.t"}) {
					t.Errorf("%s: %q are paused", name, due)
				}
			}
		}
		if got != test.due {
			t.Errorf("%s: paused in round %d, want %d", name, got, test.due)
		}
	}
}

func TestPausesDoubleUpToAnHour(t *testing.T) {
	for earlier, minutes := range map[int]time.Duration{0: 5, 1: 10, 2: 20, 3: 40, 4: 60, 1000: 60} {
		if got := pauseLength(earlier); got != minutes*time.Minute {
			t.Errorf("after %d pauses: %v, want %d minutes", earlier, got, minutes)
		}
	}
}

func TestOnlyTheFirstSidecarAsksAndOnlyWhileTablesAreCached(t *testing.T) {
	for name, test := range map[string]struct {
		rank   int
		cached []string
		asked  int
		state  topology.CacheState
	}{
		"the first":         {0, []string{"public.t"}, 4, topology.CachePausing},
		"the second":        {1, []string{"public.t"}, 0, topology.CacheOn},
		"nothing is cached": {0, nil, 0, ""},
	} {
		bubble.Test(t, func(t *testing.T) {
			top, err := topology.Found("id", nil, nil, false)
			if err == nil {
				top, err = topology.FoundResults(top, test.cached)
			}
			if err != nil {
				t.Fatal(err)
			}
			held, id, asked := &topology.Holder{}, tabletoken.Of("public.t"), 0
			held.Publish(top)
			b := &Backoff{
				Topology: held, Rank: func() int { return test.rank }, Log: slog.New(slog.DiscardHandler),
				Update: func(_ context.Context, change feed.Change) (*topology.Topology, error) {
					next, err := change(held.Current())
					held.Publish(next)
					return next, err
				},
				Ask: func(context.Context, struct{}) (map[string]Usage, []string) {
					asked++
					totals := map[tabletoken.ID]tabletoken.Counts{id: {Commits: 1000 * uint64(asked)}}
					return map[string]Usage{"a": {Totals: totals}}, nil
				},
			}
			ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
			defer cancel()
			if err := b.Run(ctx); err != nil || asked != test.asked || held.Current().Token(id).State != test.state {
				t.Errorf("%s: %d rounds have led to %+v, %v", name, asked, held.Current().Token(id), err)
			}
		})
	}
}
