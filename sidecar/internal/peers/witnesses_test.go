package peers

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"ringside/membership"
)

// Guards P3 when packets are lost, and that a shard's outage causes no connections between sidecars.
func TestWitnessesAreAskedByPackets(t *testing.T) {
	for name, c := range map[string]struct {
		older, losesPackets, dead string // each letter is a witness
		wantDialed, wantAnswers   string
	}{
		"all is well":               {wantAnswers: "abcde"},
		"older builds":              {older: "bd", wantDialed: "bd", wantAnswers: "abcde"},
		"the packets of a few":      {losesPackets: "ce", wantDialed: "ce", wantAnswers: "abcde"},
		"a dead one":                {dead: "a", wantDialed: "a", wantAnswers: "bcde"},
		"a dead one of older build": {older: "a", dead: "a", wantDialed: "a", wantAnswers: "bcde"},
		"most are silent":           {losesPackets: "abc", wantAnswers: "de"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := roster{}
				for _, name := range strings.Split("abcde", "") {
					m := membership.Member{Name: name, State: membership.Alive, Meta: membership.Meta{Revision: revision}}
					if strings.Contains(c.older, name) {
						m.Meta.Revision = witnessRevision
					}
					r[name] = m
				}
				answerUnless := func(ctx context.Context, silent, name string) map[string]shardAges {
					if strings.Contains(silent, name) {
						<-ctx.Done()
						return nil
					}
					return map[string]shardAges{name: nil}
				}
				var mu sync.Mutex
				var dialed []string
				w := witnessAsker{
					byPacket: func(ctx context.Context, names []string) map[string]shardAges {
						return answerUnless(ctx, c.older+c.losesPackets+c.dead, names[0])
					},
					byStream: func(ctx context.Context, names []string) map[string]shardAges {
						mu.Lock()
						dialed = append(dialed, names...)
						mu.Unlock()
						return answerUnless(ctx, c.dead, names[0])
					},
				}
				answers := w.ask(t.Context(), r, slices.Sorted(maps.Keys(r)))
				slices.Sort(dialed)
				answered := strings.Join(slices.Sorted(maps.Keys(answers)), "")
				if got := strings.Join(dialed, ""); got != c.wantDialed || answered != c.wantAnswers {
					t.Errorf("dialed %q, answers of %q; want %q, %q", got, answered, c.wantDialed, c.wantAnswers)
				}
			})
		})
	}
}
