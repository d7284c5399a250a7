package exec

import (
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

func TestJudgeCode(t *testing.T) {
	var (
		home, away = CodeSite{Home: true}, CodeSite{}
		hinted     = CodeSite{Hinted: true}
		spread     = CodeSite{Home: true, Method: plan.Scatter}
		released   = CodeSite{Lenient: true}
	)
	trigger := func(need bind.Need) plan.Route {
		return plan.Route{Sharded: true, Code: bind.CodeRun{Needs: []bind.Code{{Sharded: true, Need: need, Other: "t"}}}}
	}
	ofHomeTable := plan.Route{Code: bind.CodeRun{Needs: []bind.Code{{Need: bind.NeedsAllRows}}}}
	dynamic := plan.Route{Code: bind.CodeRun{Dynamic: true}}
	locksCopy := plan.Route{Sharded: true, Code: bind.CodeRun{LocksCopy: "t"}}
	calling := func(need bind.Need) plan.Route {
		return plan.Route{Code: bind.CodeRun{Called: []bind.Code{{Sharded: true, Need: need}}}}
	}
	for i, c := range []struct {
		route plan.Route
		at    CodeSite
		want  string
	}{
		{trigger(bind.NeedsAllRows), home, "refuse"},
		{trigger(bind.NeedsAllRows), hinted, "run"},
		{trigger(bind.NeedsAllRows), released, "run"},
		{trigger(bind.NeedsHome), home, "run"},
		{trigger(bind.NeedsHome), away, "refuse"},
		{trigger(bind.NeedsHome), spread, "refuse"},
		{trigger(bind.NeedsHome), hinted, "audit home"},
		{trigger(bind.NeedsHome), released, "audit home"},
		{trigger(bind.NeedsHome), CodeSite{Method: plan.Insert, Lenient: true}, "refuse"},
		{trigger(bind.NeedsOneShard), away, "run"},
		{trigger(bind.NeedsOneShard), spread, "refuse"},
		{trigger(bind.NeedsSequence), home, "run"},
		{trigger(bind.NeedsSequence), away, "if apart"},
		{trigger(bind.NeedsSequence), released, "run"},
		{ofHomeTable, home, "refuse"},
		{ofHomeTable, CodeSite{Home: true, Lenient: true}, "audit sharded"},
		{ofHomeTable, CodeSite{Home: true, Method: plan.Reference, Lenient: true}, "refuse"},
		{dynamic, home, "audit sharded"},
		{dynamic, hinted, "audit home"},
		{dynamic, CodeSite{Home: true, Hinted: true}, "run"},
		{dynamic, spread, "refuse"},
		{calling(bind.NeedsHome), hinted, "audit home"},
		{calling(bind.NeedsHome), spread, "run"},
		{calling(bind.NeedsSequence), hinted, "if apart"},
		{plan.Route{Unknown: true}, home, "audit sharded"},
		{locksCopy, home, "run"},
		{locksCopy, away, "refuse"},
		{locksCopy, spread, "run"}, // the plan locks the home shard's copy
		{locksCopy, hinted, "run"},
		{locksCopy, released, "run"},
	} {
		v, err := JudgeCode(&c.route, c.at)
		got := [...]string{"run", "audit sharded", "audit home"}[v.Audit]
		if err != nil {
			got = "refuse"
		} else if len(v.Sequences) > 0 {
			got = "if apart"
		}
		if got != c.want {
			t.Errorf("%d: %+v at %+v: %s, want %s", i, c.route.Code, c.at, got, c.want)
		}
	}
}
