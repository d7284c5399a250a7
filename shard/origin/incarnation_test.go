package origin

import (
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Guards P3: after a load from a new incarnation, no row of the old one is served. The fleet does not run, so there are
// no polls but the test's own.
func TestANewIncarnationIsNoticedWithoutAPoll(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.OwnPostgres(t, nil)
	f := fixtureAt(t, server.DSN(), Config{ViewTTL: time.Minute}, usersTable)
	f.WatchIncarnations(func() {})
	p, ks := f.pools["s1"], users(t)
	k, poller := key(t, ks, "user:1"), newPoller(p)
	poll := func() {
		t.Helper()
		defer poller.monitor.Release()
		if err := poller.ask(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
	}
	flushAt := func(epoch uint64) {
		t.Helper()
		_, err := rig.Connect(t, server.DSN()).Exec(t.Context(), `insert into ringside.incarnation (id, valid_from)
			values (ringside.incarnation_id(), $1) on conflict (one) do update set id = excluded.id, valid_from = $1`, epoch)
		if err != nil {
			t.Fatal(err)
		}
	}
	wantAfterLoad := func(when string, want shard.Standing) {
		t.Helper()
		if _, _, err := f.Load(t.Context(), "s1", ks, []keyspace.Key{k}); err != nil {
			t.Fatal(err)
		}
		if _, got := f.Confirmation("s1").Trust(time.Now(), time.Hour, k.CacheVnode); got != want {
			t.Errorf("%s: the standing is %d, want %d", when, got, want)
		}
	}
	flushAt(0)
	poll() // finds the table
	poll()
	p.sessions.Reset()
	wantAfterLoad("in a new session of the same incarnation", shard.Current)

	pair, asked := server.Pair(t, realpg.Asynchronous), time.Now()
	pair.Failover()
	wantAfterLoad("after a failover", shard.Avoided)
	poller.noteIncarnation(incarnationRow{recorded: true, flushed: new(true)}, at, asked)
	wantAfterLoad("after a late answer of the old primary", shard.Avoided)
	flushAt(at.Epoch)
	poll()
	wantAfterLoad("after the flush", shard.Current)

	if err := server.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	flushAt(at.Epoch + 1)
	wantAfterLoad("before the view has reached another sidecar's flush", shard.Avoided)
}
