package schemas

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/panics"
	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/sidecar/topology"
)

// fakeShards has an empty catalog, whose stamp a test can change. A query takes 10 ms.
type fakeShards struct {
	stamp         atomic.Value
	down          atomic.Bool
	stamps, loads atomic.Int32
}

var errDown = errors.New("down")

func (f *fakeShards) answer(ctx context.Context) (string, error) {
	stamp, _ := f.stamp.Load().(string)
	if time.Sleep(10 * time.Millisecond); f.down.Load() {
		return "", errDown
	}
	return stamp, ctx.Err()
}

func (f *fakeShards) CatalogStamp(ctx context.Context, _ string) (string, error) {
	f.stamps.Add(1)
	return f.answer(ctx)
}

func (f *fakeShards) SystemCatalog(ctx context.Context, _ string) (string, []byte, error) {
	f.loads.Add(1)
	stamp, err := f.answer(ctx)
	return stamp, []byte("{}"), err
}

var users = topology.Table{Name: "public.users", Kind: topology.ShardedTable, Column: "id"}

// oneShard returns a topology with these records.
func oneShard(t *testing.T, tables ...topology.Table) *topology.Topology {
	t.Helper()
	top, err := topology.Found("id", []topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}},
		[]topology.Shard{{Name: "s1", DSN: "a", Weight: 1}}, false)
	if err == nil {
		top, err = topology.WithTables(top, tables)
	}
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func newSource(t *testing.T, top *topology.Topology, shards schema.Shards) *Source {
	holder := new(topology.Holder)
	holder.Publish(top)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	watcher := &schema.Watcher{Shards: shards}
	t.Cleanup(watcher.Close)
	return New(holder, watcher, nil, panics.NewReporter(nil, log))
}

func reload(t *testing.T, s *Source) *bind.Schema {
	t.Helper()
	if err := s.Reload(t.Context()); err != nil {
		t.Error(err)
	}
	return s.Current(s.topologies.Current())
}

func TestTheSchemaFollowsTheTopologyAtOnce(t *testing.T) {
	var shards fakeShards
	plain, sharded := oneShard(t), oneShard(t, users)
	s := newSource(t, plain, &shards)
	if reload(t, s) == nil || shards.loads.Load() != 0 {
		t.Fatalf("without sharded tables: no schema, or %d loads", shards.loads.Load())
	}
	if s.topologies.Publish(sharded); s.Current(sharded) != nil {
		t.Fatal("there is a schema before the catalog was read")
	}
	first, same := reload(t, s), oneShard(t, users)
	if first == nil || s.Current(same) != first || s.Current(plain) == first {
		t.Fatal("the schema does not go by the records of tables")
	}
	if n := testing.AllocsPerRun(10, func() { s.Current(same); s.Current(sharded) }); n != 0 {
		t.Errorf("Current allocates %v times", n)
	}
	switching := users
	switching.Step = topology.TableSwitching
	if s.topologies.Publish(oneShard(t, switching)); s.Current(s.topologies.Current()) != nil {
		t.Fatal("the schema does not know that the table is switching")
	}
	if next := reload(t, s); next == nil || next == first || shards.loads.Load() != 1 {
		t.Errorf("after a step: the same schema, or %d loads", shards.loads.Load())
	}
}

func TestCatchUpLoadsOnlyForOtherCatalogs(t *testing.T) {
	var shards fakeShards
	top := oneShard(t, users)
	s := newSource(t, top, &shards)
	first := reload(t, s)

	shards.down.Store(true)
	if err := s.CatchUp(t.Context(), s.loaded.Load().snapshot); err != nil {
		t.Errorf("with the same catalogs, the shard was asked: %v", err)
	}
	migrated := &schema.Snapshot{Stamp: "migrated"}
	if err := s.CatchUp(t.Context(), migrated); !errors.Is(err, errDown) {
		t.Errorf("with other catalogs and a shard that is down: %v", err)
	}

	shards.down.Store(false)
	shards.stamp.Store(migrated.Stamp)
	if err := s.CatchUp(t.Context(), migrated); err != nil || s.Current(top) == first {
		t.Errorf("with other catalogs: the same schema, or %v", err)
	}
}

func TestReloadsShareALoadThatBeginsAfterThem(t *testing.T) {
	top := oneShard(t, users)
	synctest.Test(t, func(t *testing.T) {
		var shards fakeShards
		s := newSource(t, top, &shards)
		var callers sync.WaitGroup
		callers.Go(func() { reload(t, s) })
		synctest.Wait()
		shards.stamp.Store("migrated")
		cancelled, cancel := context.WithTimeout(t.Context(), 15*time.Millisecond) // during its own load
		defer cancel()
		callers.Go(func() { _ = s.Reload(cancelled) })
		synctest.Wait()
		for range 10 {
			callers.Go(func() {
				if reload(t, s); s.loaded.Load().snapshot.Stamp != "migrated" {
					t.Error("Reload has returned with the catalog from before the call")
				}
			})
		}
		if callers.Wait(); shards.loads.Load() != 2 || shards.stamps.Load() != 1 {
			t.Errorf("%d loads and %d stamps, want 2 and 1", shards.loads.Load(), shards.stamps.Load())
		}
	})
}

func TestRunNoticesMigrationsAndOutlastsFailures(t *testing.T) {
	top := oneShard(t, users)
	synctest.Test(t, func(t *testing.T) {
		var shards fakeShards
		s := newSource(t, top, &shards)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { (&Follower{Source: s, Log: slog.New(slog.DiscardHandler)}).Run(ctx) })
		defer running.Wait()
		defer cancel()
		time.Sleep(5 * time.Second)
		first := s.Current(top)
		shards.down.Store(true)
		if time.Sleep(5 * time.Second); first == nil || s.Current(top) != first || shards.loads.Load() != 1 {
			t.Fatalf("no schema, or another one after %d loads", shards.loads.Load())
		}
		if err := s.Reload(ctx); !errors.Is(err, errDown) {
			t.Errorf("Reload: %v", err)
		}
		shards.down.Store(false)
		shards.stamp.Store("migrated")
		if time.Sleep(minInterval + watchTick + 100*time.Millisecond); s.Current(top) == first {
			t.Error("the migration was not noticed")
		}
	})
}

func TestWhichTablesAreSharded(t *testing.T) {
	preparing := topology.Table{Name: "public.films", Kind: topology.HomeTable, Step: topology.TablePreparing}
	got := shardedTables(oneShard(t, users, preparing), pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
		{Schema: "public", Name: "attached", GuardedBy: "a"},
		{Schema: "public", Name: "films", GuardedBy: "id"},
		{Schema: "public", Name: "notes"},
		{Schema: "public", Name: "users", GuardedBy: "renamed"},
	}})
	want := []bind.ShardedTable{{Name: "public.attached", Column: "a"}, {Name: "public.users", Column: "renamed"}}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAnExpiredSchemaNeedsALaterLoadThatSucceeds(t *testing.T) {
	top := oneShard(t, users)
	synctest.Test(t, func(t *testing.T) {
		var shards fakeShards
		s := newSource(t, top, &shards)
		reload(t, s)
		time.AfterFunc(time.Millisecond, s.Expire)
		if reload(t, s) != nil {
			t.Error("a load that began before Expire has given a schema")
		}
		shards.down.Store(true)
		if err := s.Reload(t.Context()); !errors.Is(err, errDown) || s.Current(top) != nil {
			t.Errorf("with the shard down: the error %v, or a schema", err)
		}
		if shards.down.Store(false); reload(t, s) == nil {
			t.Error("a later load has given no schema")
		}
		for _, down := range []bool{false, true} {
			shards.down.Store(down)
			if s.Renew(t.Context()); (s.Current(top) == nil) != down {
				t.Errorf("Renew with the shard down=%t: the schema is %v", down, s.Current(top))
			}
		}
	})
}
