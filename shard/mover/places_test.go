package mover

import (
	"slices"
	"testing"

	"ringside/shard"
	"ringside/shard/catalog"
)

func TestWhichPartsADriverStarts(t *testing.T) {
	at := func(step shard.MoveStep) catalog.Part {
		p := catalog.Part{State: catalog.PartRunning}
		p.Step = step.String()
		return p
	}
	waiting := catalog.Part{State: catalog.PartWaiting}
	paced := catalog.Part{State: catalog.PartWaiting, Pace: 100}
	begun := catalog.Part{State: catalog.PartRunning} // its driver has died before it reported a step
	releasing, aside := at(shard.MoveRelease), at(shard.MoveClean)
	for _, c := range []struct {
		name string
		open []catalog.Part // their ids count from 1
		want []int64
	}{
		{"three at a time", []catalog.Part{waiting, waiting, waiting, waiting}, []int64{1, 2, 3}},
		{"a fourth with a rate", []catalog.Part{waiting, waiting, waiting, waiting, paced, paced}, []int64{1, 2, 3, 5}},
		{"before an overtaken part", []catalog.Part{releasing, waiting, releasing, releasing, begun}, []int64{1, 3, 4, 5}},
		{"before those set aside", []catalog.Part{aside, aside, aside, at(shard.MoveCommit)}, []int64{4, 1, 2}},
		{
			"all that an earlier release has left",
			[]catalog.Part{releasing, at(shard.MoveCatchUp), releasing, releasing, at(shard.MoveWait), paced},
			[]int64{1, 2, 3, 4, 5},
		},
	} {
		for i := range c.open {
			c.open[i].ID = int64(i + 1)
		}
		var started []int64
		for _, p := range holdersFirst(c.open) {
			if hasPlace(p, len(started)) {
				started = append(started, p.ID)
			}
		}
		if !slices.Equal(started, c.want) {
			t.Errorf("%s: started %v, want %v", c.name, started, c.want)
		}
	}
}
