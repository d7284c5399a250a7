package origin

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// slowTable makes every write of a row take 40 ms on the shard.
const slowTable = usersTable + `; insert into users select n, 'u' from generate_series(1, 64) n;
create function dawdle() returns trigger language plpgsql as 'begin perform pg_sleep(0.04); return new; end';
create trigger dawdle before update on users for each row execute function dawdle()`

// storm offers count writes at rate a second, whether they are served or not, and returns how many were served and
// shed.
func (f *fixture) storm(keys []keyspace.Key, rate, count int) (served, shed int64) {
	var ok, no atomic.Int64
	var callers sync.WaitGroup
	begun := time.Now()
	for n := range count {
		if ahead := time.Duration(n)*time.Second/time.Duration(rate) - time.Since(begun); ahead > 0 {
			time.Sleep(ahead)
		}
		op := upsert(f.t, keys[n%len(keys)], `{"name":"v"}`)
		callers.Go(func() {
			_, err := f.Write(context.Background(), "s1", at, op, nil)
			switch {
			case err == nil:
				ok.Add(1)
			case errors.Is(err, shard.ErrOverloaded):
				no.Add(1)
			default:
				f.t.Errorf("neither served nor shed: %v", err)
			}
		})
	}
	callers.Wait()
	return ok.Load(), no.Load()
}

// Guards P6: beyond its capacity a shard goes on serving and sheds the rest, and after the load it serves every write.
// The program loadtest/overload bounds the throughput and the time to a refusal.
func TestOverloadIsShedAndEnds(t *testing.T) {
	f := newFixture(t, Config{QueueLimit: 64, QueueWait: 200 * time.Millisecond, WriteTimeout: plenty}, slowTable)
	f.SetLimit("s1", 5) // four for requests
	f.run()
	ks := users(t)
	var keys []keyspace.Key
	for n := range 64 {
		keys = append(keys, key(t, ks, fmt.Sprintf("user:%d", n+1)))
	}
	const capacity = 100 // writes a second, at most: four sessions, 40 ms each
	write := func() error {
		_, err := f.Write(t.Context(), "s1", at, upsert(t, keys[0], `{"name":"v"}`), nil)
		return err
	}
	rig.Must(t, write())
	for _, times := range []int{2, 5} {
		served, shed := f.storm(keys, times*capacity, times*capacity*3/2)
		if served == 0 || shed == 0 {
			t.Errorf("%d times the capacity: %d served and %d shed", times, served, shed)
		}
		if err := f.Refuses("s1"); err != nil {
			t.Errorf("%d times the capacity: no write waits any more, and yet: %v", times, err)
		}
		for range 5 {
			if err := write(); err != nil {
				t.Errorf("after %d times the capacity: %v", times, err)
			}
		}
	}
	if s := f.Pools()[0]; s.Waiting != 0 || !s.DownSince.IsZero() {
		t.Errorf("%+v", s)
	}
}

// Guards P6, P7: a shard that stands still costs another one nothing and this process no memory; saturation is not taken for down, and when it goes on it is used again.
func TestAShardThatStandsStillIsBounded(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	still := rig.OwnPostgres(t, nil)
	f := fixtureAt(t, still.DSN(), Config{QueueLimit: 64, ConnectTimeout: time.Second, LoadTimeout: 2 * time.Second, QueueWait: 500 * time.Millisecond}, usersTable, `insert into users values (1, 'a')`)
	other := newFixture(t, Config{}, usersTable, `insert into users values (1, 'a')`)
	f.run()
	other.run()
	keys := []keyspace.Key{key(t, users(t), "user:1")}
	load := func(f *fixture) (time.Duration, error) {
		begun := time.Now()
		_, _, err := f.Load(context.Background(), "s1", keys[0].Keyspace, keys)
		return time.Since(begun), err
	}
	rig.Await(t, "the shard is used", func() bool {
		_, err := load(f)
		return err == nil
	})
	if err := still.Pause(); err != nil {
		t.Fatal(err)
	}
	goroutines := runtime.NumGoroutine()
	var callers sync.WaitGroup
	var most atomic.Int64
	paused := time.Now()
	for time.Since(paused) < 5*time.Second {
		for range 50 {
			callers.Go(func() {
				if _, err := load(f); err == nil && time.Since(paused) < 4*time.Second {
					t.Error("served by a shard that stands still")
				}
			})
		}
		if took, err := load(other); err != nil || took > plenty/4 {
			t.Errorf("the other shard: %v after %v", err, took)
		}
		most.Store(max(most.Load(), int64(runtime.NumGoroutine()-goroutines)))
		time.Sleep(100 * time.Millisecond)
	}
	// Each call ends within a few seconds, by the queue or by the statement's time; there are never more than those of that time.
	if n := most.Load(); n > 2500 {
		t.Errorf("%d goroutines more than before", n)
	}
	if err := still.Resume(); err != nil {
		t.Fatal(err)
	}
	callers.Wait()
	rig.Await(t, "the shard is used again", func() bool {
		_, err := load(f)
		return err == nil
	})
}
