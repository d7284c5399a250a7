package tables

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/tabletoken"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

func TestWhichRoundPausesATable(t *testing.T) {
	// In a round of 10 s, sidecar a counts the commits and b the hits.
	type round struct {
		commits, hits     uint64
		silent, restarted bool // b
	}
	losing, idle := round{commits: 100, hits: 199}, round{}
	silent, restarted := round{commits: 100, silent: true}, round{commits: 100, restarted: true}
	var warming []round
	for _, hits := range []uint64{10, 30, 60, 100, 150, 210} {
		warming = append(warming, round{commits: 100, hits: hits})
	}
	for name, test := range map[string]struct {
		rounds []round
		due    int // the first round that pauses it, from 1; 0: none
	}{
		"three in a row":           {[]round{losing, losing, losing}, 3},
		"two hits for each commit": {slices.Repeat([]round{{commits: 500, hits: 1000}}, 4), 0},
		"nine commits a second":    {slices.Repeat([]round{{commits: 90, hits: 90}}, 9), 6},
		"one in ten seconds":       {slices.Repeat([]round{{commits: 1}}, 400), 300},
		"a cache that is filling":  {warming, 0},
		"hits between the commits": {[]round{losing, losing, {hits: 50}, losing, losing, losing, losing}, 7},
		"a silent sidecar":         {[]round{losing, silent, silent, losing, losing}, 5},
		"it had the hits":          {[]round{losing, losing, {commits: 100, hits: 900, silent: true}, losing, losing}, 0},
		"a restart":                {[]round{losing, restarted, losing, losing}, 4},
	} {
		id, now := tabletoken.Of("public.t"), time.Unix(0, 0)
		var polls meter
		var seen losses
		a, b, boot, got := tabletoken.Counts{Commits: 1e6}, tabletoken.Counts{Hits: 5}, "1", 0
		for i, r := range append([]round{idle}, test.rounds...) {
			a.Commits, b.Hits, now = a.Commits+r.commits, b.Hits+r.hits, now.Add(idleRound)
			if r.restarted {
				b, boot = tabletoken.Counts{}, "2"
			}
			answers := map[string]Usage{"a": {Boot: "1", Totals: map[tabletoken.ID]tabletoken.Counts{id: a}}}
			if !r.silent {
				answers["b"] = Usage{Boot: boot, Totals: map[tabletoken.ID]tabletoken.Counts{id: b}}
			}
			counted, whole := polls.read(answers, r.silent, now)
			if whole && seen.add(counted.of("public.t"), counted.took) {
				got = cmp.Or(got, i)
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
		"the first":         {0, []string{"public.t"}, 6, topology.CachePausing},
		"the second":        {1, []string{"public.t"}, 0, topology.CacheOn},
		"nothing is cached": {0, nil, 0, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			top, err := topology.Found("id", nil, nil, false)
			if err == nil {
				top, err = topology.FoundResults(top, test.cached)
			}
			if err != nil {
				t.Fatal(err)
			}
			held, id, asked := &topology.Holder{}, tabletoken.Of("public.t"), 0
			held.Publish(top)
			b := &Tuner{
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
