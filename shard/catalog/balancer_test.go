package catalog

import (
	"errors"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestOneBalancerStartsOneMoveAtATime(t *testing.T) {
	t.Parallel()
	c, ctx := open(t, rig.Postgres(t).Database(t)), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	lead := func(holder string, ttl time.Duration, want bool) Balancer {
		t.Helper()
		b, ok, err := c.LeadBalancer(ctx, holder, ttl)
		if err != nil || ok != want {
			t.Fatalf("%s leads: %v, %v", holder, ok, err)
		}
		return b
	}
	refused := func(why string, claim BalancerClaim) {
		t.Helper()
		_, err := c.CreateBalancerMove(ctx, 0, []NewPart{{From: "s1", To: "s2", Vnodes: vnodes(100, 101)}}, claim)
		if !errors.Is(err, ErrConflict) {
			t.Fatalf("%s: %v", why, err)
		}
	}
	driver, _, err := c.Lead(ctx, "driver", 0, time.Minute)
	must(err)
	finish := func() {
		parts, err := c.OpenParts(ctx)
		must(err)
		must(c.Report(ctx, driver, parts[0].ID, PartDone, Progress{}))
	}

	must(c.SwitchBalancer(ctx, false))
	lead("a", time.Minute, false)
	must(c.SwitchBalancer(ctx, true))
	a := lead("a", time.Minute, true)
	lead("b", time.Minute, false)
	must(c.SaveBalancer(ctx, a.Term, []byte("of a")))
	must(c.SwitchBalancer(ctx, true)) // changes nothing
	if renewed := lead("a", -time.Second, true); renewed.Term != a.Term {
		t.Errorf("a renewal has changed the term from %d to %d", a.Term, renewed.Term)
	}
	b := lead("b", time.Minute, true) // a has died
	must(c.SaveBalancer(ctx, a.Term, []byte("too late")))
	if got, err := c.Balancer(ctx); err != nil || !got.On || got.Holder != "b" || string(got.Memory) != "of a" {
		t.Errorf("%+v, %v", got, err)
	}
	refused("a former holder", BalancerClaim{Term: a.Term})

	operators, err := c.CreateMove(ctx, []NewPart{{From: "s1", To: "s2", Vnodes: vnodes(0, 10)}})
	must(err)
	refused("beside an open move", BalancerClaim{Term: b.Term, LatestMove: operators})
	for _, want := range []Activity{{operators, operators, true}, {operators, operators, false}} {
		if got, err := c.Activity(ctx, time.Hour); err != nil || got != want {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
		if want.Open {
			finish()
		}
	}
	refused("by figures from before a move", BalancerClaim{Term: b.Term})
	part := NewPart{From: "s1", To: "s2", Vnodes: vnodes(10, 13)}
	own, err := c.CreateBalancerMove(ctx, 0, []NewPart{part}, BalancerClaim{b.Term, operators})
	must(err)
	finish()
	parts, err := c.CompletedParts(ctx, []int64{own})
	if err != nil || len(parts) != 1 || !slices.Equal(parts[0].Vnodes, vnodes(10, 13)) {
		t.Errorf("%+v, %v", parts, err)
	}

	must(c.SwitchBalancer(ctx, false))
	refused("when it is off", BalancerClaim{Term: b.Term, LatestMove: own})
	lead("b", time.Minute, false)
	if got, err := c.Balancer(ctx); err != nil || got.On || got.Move != own {
		t.Errorf("%+v, %v", got, err)
	}
	must(c.SwitchBalancer(ctx, true))
	if got := lead("a", time.Minute, true); got.Move != 0 || len(got.Memory) > 0 {
		t.Errorf("switched on anew: %+v", got)
	}
}
