package mover

import (
	"bytes"
	"context"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// distance is the network between a driver and its shards. It counts the round trips to each.
type distance struct {
	delay atomic.Int64 // of a round trip, in nanoseconds
	trips map[string]*atomic.Int64
	// freezes counts the attempts to freeze. One that finds the lock held, as by a poll, blocks no writer.
	freezes atomic.Int64
}

// farAway puts a distance between m and the shards.
func (r *fixture) farAway(m *Mover) *distance {
	d := &distance{trips: map[string]*atomic.Int64{}}
	dsns := map[string]string{}
	for name, dsn := range r.dsn {
		d.trips[name] = new(atomic.Int64)
		_, dsns[name] = rig.RelayDSN(r.t, dsn, d.tap(d.trips[name]))
	}
	m.deps.DSN = func(name string) (string, bool) { return dsns[name], true }
	return d
}

func (d *distance) tap(trips *atomic.Int64) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		var asking atomic.Bool
		toServer = rig.Observe(func(sent []byte) error {
			d.freezes.Add(int64(bytes.Count(sent, []byte("set_config('ringside.locked'"))))
			if !asking.Swap(true) {
				trips.Add(1)
				time.Sleep(time.Duration(d.delay.Load()))
			}
			return nil
		})
		return toServer, rig.Observe(func([]byte) error {
			asking.Store(false)
			return nil
		})
	}
}

// Promise P6: the round trips of a cut-over are few, however many tables have changed, so that a move between shards
// 25 ms away ends within the default bound.
func TestRoundTripsOfACutOver(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t, 6, `create table notes (id bigint primary key, body text)`)
	r.shardTable("notes", "id")
	r.exec("s1", `insert into notes select generate_series(1, 6)`)
	for id, c := range []struct {
		changes bool
		settle  [2]int64
	}{{false, [2]int64{1, 1}}, {true, [2]int64{2, 2}}} {
		m := r.mover("a", nil)
		d := r.farAway(m)
		got := map[shard.MoveStep][2]int64{} // to the source, and to the destination
		key := itoa(id + 1)
		// The driver reads the catalog last before it freezes the source.
		m.deps.Sharded = func(context.Context) ([]Placement, error) {
			if c.changes {
				r.exec("s1", `update counters set n = 7 where id = `+key+`; update notes set body = e'a\tb' where id = `+key)
			}
			d.reset()
			return nil, nil
		}
		m.after = func(step shard.MoveStep) error {
			if trips := d.reset(); step >= shard.MoveFreeze && step <= shard.MoveCommit {
				got[step] = trips
			}
			return nil
		}
		stop := r.start(m)
		r.wantDone(r.request("s1", "s2", []uint16{vnodeOf(key)}, 1))
		stop()
		want := map[shard.MoveStep][2]int64{
			shard.MoveFreeze: {1, 0}, shard.MoveSettle: c.settle, shard.MoveClose: {1, 0}, shard.MoveCommit: {1, 2},
		}
		if !maps.Equal(got, want) {
			t.Errorf("with changes %t: %v, want %v", c.changes, got, want)
		}
	}
	if got := r.text("s2", `select n || body from counters join notes using (id) where id = 2`); got != "7a\tb" {
		t.Errorf("the last changes have arrived as %q", got)
	}
	if t.Failed() {
		return
	}

	m := r.mover("a", func(c *Config) { c.Block = 0 })
	r.farAway(m).delay.Store(int64(25 * time.Millisecond))
	r.start(m)
	p := r.wantDone(r.request("s1", "s2", vnodesOfCounters(3, 6), 1))
	t.Logf("blocked for %v in attempt %d", p.Blocked, p.Attempts)
	r.check()
}

// reset returns the round trips since its last call, less one for each repeated attempt to freeze.
func (d *distance) reset() [2]int64 {
	repeats := max(d.freezes.Swap(0)-1, 0)
	return [2]int64{d.trips["s1"].Swap(0) - repeats, d.trips["s2"].Swap(0)}
}
