package mover

import (
	"errors"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
)

// Guards P3. The ring changes during a cut-over, so there is an epoch with new places for cached copies and the former map. If a keeper that has heard of no later one
// brought the source there, the copies of rows that have moved would be taken to the new places while their writers, by the destination's view, clean only the old ones.
func TestTheSourceComesToNoEpochOfTheFormerMap(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	r.unkept.Store(true)
	m := r.mover("a", nil)
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveCommit {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.ring.Epoch = 8
		}
		return nil
	}
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	rig.Await(r.t, "the source is let go", func() bool {
		return r.now().Epoch == 9 && r.text("s1", `select (cutover is null)::text from ringside.view`) == "true"
	})
	for _, step := range []struct{ to, want uint64 }{{8, 7}, {9, 9}} {
		if now, err := r.fleet.Advance(t.Context(), "s1", shard.View{Epoch: step.to, Phase: shard.Preparing}, nil); err != nil || now.Epoch != step.want {
			t.Errorf("asked for epoch %d the source is at %v, want %d: %v", step.to, now, step.want, err)
		}
	}
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
}

// Guards P3. Who has the former map hears what the source withholds, not what the destination does.
func TestWhatHasJustComeIsNotRemembered(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	m := r.mover("a", nil)
	var published atomic.Int32
	m.after = func(step shard.MoveStep) error {
		if step == shard.MovePublish {
			published.Add(1)
		}
		return nil
	}
	r.start(m)
	remembers := func(k keyspace.Key, want error) {
		t.Helper()
		view, _, err := r.fleet.Topology(t.Context(), "s2")
		if err == nil {
			_, err = r.fleet.Write(t.Context(), "s2", view, keyspace.Op{Key: k, Kind: keyspace.Increment, Column: "n", Delta: 1}, func() (bool, error) { return true, nil })
		}
		if afterwards := r.fleet.Remember(t.Context(), "s2", &k); !errors.Is(err, want) || !errors.Is(afterwards, want) {
			t.Errorf("%s with its write: %v; after it: %v; want %v", k.Text, err, afterwards, want)
		}
	}
	first, second := r.key(1), r.key(2)
	for i, part := range []catalog.NewPart{
		{From: "s1", To: "s2", Vnodes: []uint16{first.ShardVnode}},
		{From: "s1", To: "s2", Vnodes: []uint16{second.ShardVnode}, Key: "2"},
	} {
		r.unkept.Store(true)
		id, err := r.journal.CreateMove(t.Context(), []catalog.NewPart{part})
		if err != nil {
			t.Fatal(err)
		}
		rig.Await(r.t, "the map is published", func() bool { return int(published.Load()) > i })
		remembers(r.key(1+i), shard.ErrNotOwner)
		if i > 0 {
			remembers(first, nil) // it came before
		}
		r.unkept.Store(false)
		r.await(id)
		rig.Await(r.t, "the destination has the map", func() bool {
			view, _ := r.fleet.Confirmation("s2").View()
			return view.Epoch == r.now().Epoch
		})
	}
	remembers(second, nil)
	if got := r.text("s2", `select sum(n)::text from counters`); got != "2" {
		t.Errorf("%s writes were committed, want 2", got)
	}
}

// The topology changes between the hold and the freeze. The cut-over waits for the shards to come to it, so it must let them.
func TestViewsAreNotHeldForACutOverThatWaits(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	m := r.mover("a", nil)
	m.after = func(step shard.MoveStep) error {
		switch step {
		case shard.MoveHold:
			r.mu.Lock()
			defer r.mu.Unlock()
			r.ring.Epoch = 8
		case shard.MoveWait:
			for name := range r.dsn {
				if r.text(name, `select (cutover is null)::text from ringside.view`) != "true" {
					t.Errorf("%s keeps its view while the move waits", name)
					r.exec(name, `update ringside.view set cutover = null`)
				}
			}
		}
		return nil
	}
	r.start(m)
	if p := r.await(r.request("s1", "s2", some(), 1))[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
}
