package origin

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// pooledFixture is a shard that is installed and used through PgBouncer, by a role that is no superuser.
func pooledFixture(t *testing.T, o realpgbouncer.Options, cfg Config, statements ...string) *fixture {
	t.Helper()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	direct := rig.Connect(t, db.DSN)
	for _, sql := range statements {
		if _, err := direct.Exec(t.Context(), strings.ReplaceAll(sql, "DATABASE", "database "+db.Name)); err != nil {
			t.Fatal(err)
		}
	}
	f := fixtureAt(t, realpgbouncer.Start(t, db.DSN, o).DSN(), cfg)
	f.sql = direct
	return f
}

// writeAndRead writes a user's name, and loads the row alone and with another one.
func writeAndRead(t *testing.T, f *Fleet, ks *keyspace.Keyspace, id int, name string) error {
	k := key(t, ks, fmt.Sprint("user:", id))
	if _, err := f.Write(t.Context(), "s1", at, upsert(t, k, `{"name":"`+name+`"}`), nil); err != nil {
		return err
	}
	for _, keys := range [][]keyspace.Key{{k}, {k, key(t, ks, "user:0")}} {
		rows, _, err := f.Load(t.Context(), "s1", ks, keys)
		if err != nil {
			return err
		}
		if !strings.Contains(string(rows[0].Body), `"name":"`+name+`"`) {
			return fmt.Errorf("wrote %s and read %s", name, rows[0].Body)
		}
	}
	return nil
}

func TestRowsWorkBehindPgBouncer(t *testing.T) {
	t.Parallel()
	for _, mode := range []realpgbouncer.Mode{realpgbouncer.Transaction, realpgbouncer.Session} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			f := pooledFixture(t, realpgbouncer.Options{Mode: mode}, Config{},
				`create table users (id bigint primary key, name text, seen timestamptz, ratio float8)`,
				`alter DATABASE set default_transaction_isolation = serializable`,
				`alter DATABASE set timezone = 'Asia/Tokyo'`, `alter DATABASE set extra_float_digits = 0`)
			f.run()
			ctx, ks := t.Context(), users(t)
			var clients sync.WaitGroup
			for id := 1; id <= 8; id++ {
				clients.Go(func() {
					for i := range 10 {
						if err := writeAndRead(t, f.Fleet, ks, id, fmt.Sprint("n", i)); err != nil {
							t.Error(err)
						}
					}
				})
			}
			clients.Wait()

			k := key(t, ks, "user:1")
			op := upsert(t, k, `{"seen":"2026-01-02 03:00:00","ratio":0.30000000000000004}`)
			if _, err := f.Write(ctx, "s1", at, op, func() (bool, error) { return true, nil }); err != nil {
				t.Fatal(err)
			}
			const want = `{"id":1,"name":"n9","seen":"2026-01-02T03:00:00+00:00","ratio":0.30000000000000004}`
			if rows, _, err := f.Load(ctx, "s1", ks, []keyspace.Key{k}); err != nil || string(rows[0].Body) != want {
				t.Errorf("read %+v, %v; want %s", rows, err, want)
			}
			rig.Await(t, "the poller hears of the outbox", func() bool { return f.Pools()[0].Outbox == 1 })
			if err := f.Remember(ctx, "s1", &k); err != nil {
				t.Error(err)
			}

			next := shard.View{Epoch: at.Epoch + 1, Phase: shard.Done}
			if v, err := f.Advance(ctx, "s1", next, []byte("topology 8")); err != nil || !v.Same(next) {
				t.Errorf("advanced to %v, %v", v, err)
			}
			_, err := f.Write(ctx, "s1", at, op, nil)
			if _, stale := errors.AsType[*shard.StaleViewError](err); !stale {
				t.Errorf("a write by the former view: %v", err)
			}
			if got := f.Pools()[0].Pooled; got != (mode == realpgbouncer.Transaction) {
				t.Errorf("Pooled is %v", got)
			}
		})
	}
}

// Guards P3. No time limit of the server covers the wait in a pooler's queue. If COMMIT waited there too, and the
// sidecar were stopped or cut off, the write could commit after its poison has expired.
func TestCommitDoesNotWaitInAPoolersQueue(t *testing.T) {
	t.Parallel()
	f := pooledFixture(t, realpgbouncer.Options{PoolSize: 1}, Config{WriteTimeout: 3 * time.Second}, usersTable)
	ks := users(t)
	rig.Must(t, writeAndRead(t, f.Fleet, ks, 1, "early")) // prepares the statement
	other := rig.Connect(t, f.dsn)
	if _, err := other.Exec(t.Context(), `begin`); err != nil {
		t.Fatal(err)
	}
	_, err := f.Write(t.Context(), "s1", at, upsert(t, key(t, ks, "user:1"), `{"name":"late"}`), nil)
	if err == nil || errors.Is(err, shard.ErrOutcomeUnknown) {
		t.Errorf("the write must fail for certain: %v", err)
	}
	for _, sql := range []string{`commit`, `select`} { // the second one queues behind the write
		if _, err := other.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	if got := f.text(`select name from users`); got != "early" {
		t.Errorf("the row has the name %s", got)
	}
}

func TestSidecarsThatOutnumberTheSlotsAreAllServedBehindAPooler(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const sidecars, budget = 12, 3
	f := pooledFixture(t, realpgbouncer.Options{PoolSize: 2}, Config{}, usersTable)
	ks := users(t)
	var all sync.WaitGroup
	for id := 1; id <= sidecars; id++ {
		fleet := newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: f.dsn, MaxConnections: budget})
		fleet.SetLimit("s1", Share(budget, sidecars))
		runFleet(t, fleet)
		all.Go(func() {
			for i := range 10 {
				if err := writeAndRead(t, fleet, ks, id, fmt.Sprint("n", i)); err != nil {
					t.Error(err)
				}
			}
			if s := fleet.Pools()[0]; s.Warning != "" || s.Refused != 0 {
				t.Errorf("%+v", s)
			}
		})
	}
	all.Wait()
}

// Guards P6.
func TestTheBudgetChangesWithoutFailingARequest(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	f := fixtureAt(t, db.DSN, Config{}, usersTable,
		`create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.05); return new; end'`,
		`create trigger slow before update on users for each row execute function slow()`)
	f.run()
	ks := users(t)
	var stop atomic.Bool
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop.Store(true)
	for id := 1; id <= 20; id++ {
		clients.Go(func() {
			for i := 0; !stop.Load(); i++ {
				if err := writeAndRead(t, f.Fleet, ks, id, fmt.Sprint("n", i)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for _, budget := range []int{9, 13, 4, 6} {
		if err := f.Apply([]ShardConfig{{Name: "s1", DSN: db.DSN, MaxConnections: budget}}); err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprint(Seats(budget), " ", Seats(budget))
		rig.Await(t, fmt.Sprint("the sessions hold just the slots of a budget of ", budget), func() bool {
			return want == f.text(`select count(*) || ' ' || coalesce(max(objid), 0) from pg_locks
where locktype = 'advisory' and classid = $1 and objid > 0
and database = (select oid from pg_database where datname = current_database())`, LockSeat)
		})
		if got := f.Pools()[0].Budget; got != budget {
			t.Errorf("the budget is %d, want %d", got, budget)
		}
	}
}

func TestALastingSetUpErrorIsReportedUntilItIsMended(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	f := &fixture{t: t, sql: rig.Connect(t, db.DSN)}
	f.Fleet = newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: db.OtherDSN, MaxConnections: 9})
	f.run()
	install := func() error { return f.Install(t.Context(), "s1", at, []byte("topology 7"), allVnodes()) }
	reports := func(text string, metric int) {
		t.Helper()
		rig.Await(t, "the set-up error is "+text, func() bool {
			got := f.Pools()[0].SetupError
			return strings.Contains(got, text) && (got == "") == (text == "")
		})
		const name = "ringside_shard_setup_error"
		want := fmt.Sprintf("# HELP %s 1 while the shard's database, role or dsn has a fault that an operator must fix.\n"+
			"# TYPE %[1]s gauge\n%[1]s{shard=\"s1\"} %d\n", name, metric)
		if err := testutil.CollectAndCompare(f.metrics, strings.NewReader(want), name); err != nil {
			t.Error(err)
		}
	}
	reports("", 0)
	if err := install(); err == nil {
		t.Fatal("a role without the right to create has installed the schema")
	}
	reports("permission denied for database", 1)
	f.exec("grant create on database " + db.Name + " to " + db.Other)
	if err := install(); err != nil {
		t.Fatal(err)
	}
	reports("", 0)

	f.sql = rig.Connect(t, db.OtherDSN)
	f.exec("revoke select on ringside.view from " + db.Other)
	reports("permission denied for table view", 1)
	f.exec("grant select on ringside.view to " + db.Other)
	reports("", 0)
}

func TestAShardThatIsDownHasNoSetUpError(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	pooler := realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{})
	f := fixtureAt(t, pooler.DSN(), Config{})
	f.run()
	if err := pooler.Stop(); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "it is down", func() bool { return f.Down("s1") != nil })
	err := f.Install(t.Context(), "s1", at, nil, nil)
	if got := f.Pools()[0].SetupError; err == nil || got != "" {
		t.Errorf("Install: %v; set-up error: %s", err, got)
	}
}

// The server hides the state and the age of another role's session, but not that it is in the way.
func TestTheProcessThatBlocksWritesIsNamed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	f := fixtureAt(t, db.DSN, Config{LockTimeout: 2 * time.Second}, usersTable,
		`insert into users values (1, 'a')`, `grant all on users to `+db.Other)
	f.run()
	holder := rig.Connect(t, db.OtherDSN+"&application_name=report")
	if _, err := holder.Exec(t.Context(), `begin; select from users for update`); err != nil {
		t.Fatal(err)
	}
	var got Process
	rig.Await(t, "the blocker is seen twice", func() bool {
		_, err := f.Write(t.Context(), "s1", at, upsert(t, key(t, users(t), "user:1"), `{"name":"b"}`), nil)
		if !errors.Is(err, shard.ErrLocked) {
			t.Fatalf("writing a locked row: %v", err)
		}
		got = f.Pools()[0].Activity.Blocker
		return got.Age > 0
	})
	if got.PID != int(holder.PgConn().PID()) || got.User != db.Other || got.Application != "report" {
		t.Errorf("the blocker is %+v", got)
	}
}
