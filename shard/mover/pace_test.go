package mover

import (
	"slices"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// Rows never get ahead of the rate, and lost time is made up for only a little.
func TestPace(t *testing.T) {
	const ms = time.Millisecond
	p, start := newPace(1000), time.Now()
	for _, c := range []struct {
		work           work
		rows           int64
		at, took, want time.Duration
	}{
		{copying, 250, 50 * ms, 50 * ms, 200 * ms},
		{copying, 250, 650 * ms, 400 * ms, 0},
		{copying, 250, 700 * ms, 50 * ms, 50 * ms},
		{checking, 2500, 700 * ms, 50 * ms, 200 * ms},
		{copying, 250, time.Minute, 50 * ms, 0},
		{copying, 1000, time.Minute + 50*ms, 50 * ms, 650 * ms},
	} {
		if got := p.owe(c.work, c.rows, c.took, start.Add(c.at)); got != c.want {
			t.Errorf("%d rows at %v: a wait of %v, want %v", c.rows, c.at, got, c.want)
		}
	}
}

func TestTheEstimateUsesTheRate(t *testing.T) {
	for rate, want := range map[int]time.Duration{0: 13 * time.Second, 1000: 118 * time.Second, 1 << 62: 13 * time.Second} {
		if got := duration(100_000, 2, rate); got != want {
			t.Errorf("rate %d: %v, want %v", rate, got, want)
		}
	}
}

// The parts of a move share its pace, which a new driver takes from the journal. That journal is the release's, which
// has no column for it.
func TestTheRateIsKeptWithTheMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rate = 200
	r := newPlainFixture(t, 4000)
	if _, err := rig.Connect(t, r.catalog).Exec(t.Context(), `alter table ringside.move drop column pace`); err != nil {
		t.Fatal(err)
	}
	if _, err := r.journal.OpenParts(t.Context()); err != nil {
		t.Fatal(err)
	}
	var parts []catalog.NewPart
	for vnodes := range slices.Chunk(every(8), 4096) {
		parts = append(parts, catalog.NewPart{From: "s1", To: "s2", Vnodes: vnodes})
	}
	id, err := r.journal.CreatePacedMove(t.Context(), 0, rate, parts)
	if err != nil {
		t.Fatal(err)
	}
	m := r.mover("a", short)
	var mu sync.Mutex
	var first, last time.Time // when copying could begin, and when it had ended
	crash, _ := once(func(step shard.MoveStep) error {
		if step == shard.MoveEnlist {
			return errCrash
		}
		return nil
	})
	m.after = func(step shard.MoveStep) error {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case step == shard.MoveCapture && first.IsZero():
			first = time.Now()
		case step == shard.MoveCopy:
			last = time.Now()
		}
		return crash(step)
	}
	stop := r.start(m)
	var copied int64
	for _, p := range r.await(id) {
		if copied += p.Copied; p.State != catalog.PartDone || p.Pace != rate {
			t.Errorf("%s at %d rows a second: %+v", p.State, p.Pace, p.Progress)
		}
	}
	stop()
	if least := timeFor(copied, rate); copied < 400 || last.Sub(first) < least { // a busy machine only adds to it
		t.Errorf("%d rows were copied in %v, want %v at least", copied, last.Sub(first), least)
	}
	r.check()
}
