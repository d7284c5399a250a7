package schemas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// fakeBoard is the table home_catalog of each shard.
type fakeBoard struct {
	mu        sync.Mutex
	stamps    map[string]string
	described map[string][]byte
}

func (b *fakeBoard) Published(shard string) (string, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stamps[shard], true
}

func (b *fakeBoard) Publish(_ context.Context, shard, stamp string, described []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stamps[shard], b.described[shard] = stamp, described
	return nil
}

func (b *fakeBoard) Confirm(context.Context, string, string) error { return nil }

func (b *fakeBoard) Copy(_ context.Context, shard string) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.described[shard] == nil {
		return nil, errors.New("no copy")
	}
	return b.described[shard], nil
}

// watched are sidecars of two shards.
type watched struct {
	t      *testing.T
	top    *topology.Topology
	shards fakeShards
	board  fakeBoard
}

func watchTwoShards(t *testing.T, test func(*watched)) {
	top, err := topology.Found("id", []topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}},
		[]topology.Shard{{Name: "s1", DSN: "a", Weight: 1}, {Name: "s2", DSN: "b", Weight: 1}}, false)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		w := &watched{t: t, top: top, board: fakeBoard{stamps: map[string]string{}, described: map[string][]byte{}}}
		w.shards.stamp.Store("first")
		test(w)
	})
}

func (w *watched) start(rank int) (s *Source, stop func()) {
	s = newSource(w.t, w.top, &w.shards)
	s.board = &w.board
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	follower := &Follower{Source: s, Rank: func() int { return rank }, Log: slog.New(slog.DiscardHandler)}
	running.Go(func() { follower.Run(ctx) })
	w.t.Cleanup(running.Wait)
	return s, cancel
}

func TestOneSidecarLooksForAll(t *testing.T) {
	watchTwoShards(t, func(w *watched) {
		const sidecars, span = 30, 2 * time.Minute
		_, stopFirst := w.start(0)
		var last *Source
		for rank := 1; rank < sidecars; rank++ {
			last, _ = w.start(rank)
		}
		time.Sleep(span)
		if looks := int(w.shards.stamps.Load()); looks > 2*int(span/minInterval) {
			w.t.Errorf("%d sidecars have looked %d times in %v", sidecars, looks, span)
		}
		migrate := func(stamp string, within time.Duration) {
			w.shards.stamp.Store(stamp)
			if time.Sleep(within); last.loaded.Load().snapshot.Stamp != stamp {
				w.t.Errorf("the last sidecar has not seen %q within %v", stamp, within)
			}
		}
		migrate("second", minInterval+3*watchTick)
		stopFirst()
		migrate("after the death of the first", rankFactor*minInterval+3*watchTick)
	})
}

// poll gives the sidecars the home shard's stamp for a while, as its polls do.
func (w *watched) poll(span time.Duration, sidecars ...*Source) {
	const every = 400 * time.Millisecond
	for range span / every {
		for _, s := range sidecars {
			s.watcher.NotePoll("s1", schema.Stamps{Whole: w.shards.stamp.Load().(string)}, time.Now())
		}
		time.Sleep(every)
	}
}

func TestPollsSpareTheLooksAndAnIdleSidecarReadsNothing(t *testing.T) {
	watchTwoShards(t, func(w *watched) {
		first, _ := w.start(0)
		idle, _ := w.start(wait.Pollers)
		w.poll(2*idleAfter, first, idle)
		looks, loads := w.shards.stamps.Load(), w.shards.loads.Load()
		w.poll(5*rarely, first, idle)
		if more := w.shards.stamps.Load() - looks; more > 0 || idle.current(w.top) == nil {
			w.t.Fatalf("without DDL there were %d looks, or the idle sidecar has lost its schema", more)
		}

		w.shards.stamp.Store("second")
		w.poll(2*minInterval, first, idle)
		if published, _ := w.board.Published("s2"); published != "second" {
			w.t.Errorf("the copy has the stamp %q", published)
		}
		w.poll(5*rarely, first, idle)
		if more := w.shards.loads.Load() - loads; more != 1 || idle.Current(w.top) != nil {
			w.t.Fatalf("DDL has caused %d loads, or the idle sidecar routes by its old schema", more)
		}
		w.shards.down.Store(true)
		if reload(w.t, idle) == nil || !idle.loaded.Load().copied {
			w.t.Error("without the home shard, the idle sidecar has not taken the copy")
		}
	})
}

func TestANewSidecarStartsWithoutTheHomeShard(t *testing.T) {
	watchTwoShards(t, func(w *watched) {
		w.start(0)
		time.Sleep(minInterval)
		w.shards.down.Store(true)
		late, _ := w.start(1)
		expired, _ := w.start(2)
		time.Sleep(minInterval)
		copied := late.Current(w.top)
		if copied == nil || !errors.Is(late.Reload(w.t.Context()), errDown) || late.Current(w.top) != copied {
			w.t.Fatal("it has no schema, or takes the copy for the home shard's present catalogs")
		}
		expired.Expire()
		if time.Sleep(maxInterval); expired.Current(w.top) != nil {
			w.t.Error("the copy has outlasted Expire")
		}
		w.shards.down.Store(false)
		if time.Sleep(2 * minInterval); late.Current(w.top) == copied {
			w.t.Error("it has kept the copy after the home shard's return")
		}
	})
}

func TestACopyDoesNotCountAsCaughtUp(t *testing.T) {
	watchTwoShards(t, func(w *watched) {
		w.board.stamps["s2"] = "older"
		w.board.described["s2"] = []byte("{}")
		w.shards.down.Store(true)
		s := newSource(w.t, w.top, &w.shards)
		s.board = &w.board
		if err := s.CatchUp(w.t.Context(), &schema.Snapshot{Stamp: "migrated"}); !errors.Is(err, errCopied) {
			w.t.Errorf("CatchUp has returned %v, want %v", err, errCopied)
		}
		if s.Current(w.top) == nil {
			w.t.Error("statements cannot be routed by the copy")
		}
	})
}

func TestDeferredDDLIsReadOnceItPauses(t *testing.T) {
	top := oneShard(t)
	synctest.Test(t, func(t *testing.T) {
		w := &watched{t: t, top: top}
		s, stop := w.start(0)
		defer stop()
		time.Sleep(watchTick / 4)
		s.Want()
		before := reload(t, s)
		changed := bind.Outdated{Names: []string{"changed"}}
		for i := range 20 {
			w.shards.stamp.Store(fmt.Sprint(i))
			s.Defer(changed)
			if lag := s.Lag(before); s.Current(top) != before || !concerns(lag, "changed") || concerns(lag, "other") {
				t.Fatalf("after statement %d the schema does not lag by its table alone", i)
			}
			time.Sleep(watchTick / 2)
		}
		time.Sleep(3 * watchTick)
		after := s.Current(top)
		if after == before || s.Lag(after) != nil || w.shards.loads.Load() != 2 {
			t.Fatalf("no new schema, or %d loads", w.shards.loads.Load())
		}
		if !concerns(s.Lag(before), "other") {
			t.Error("a schema that was replaced is trusted")
		}

		s.Defer(changed)
		time.Sleep(minInterval + 2*watchTick)
		if s.Current(top) != after || s.Lag(after) != nil {
			t.Error("DDL that was rolled back leaves a lag")
		}

		for range maxDeferred + 1 {
			s.Defer(changed)
		}
		if s.Current(top) != s.unsharded {
			t.Error("the schema outlasts more DDL than is remembered")
		}
	})
}

func concerns(lag *bind.Lag, table string) bool {
	return lag.Concerns(&bind.Names{Relations: []bind.Name{{Name: table}}})
}
