package origin

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// replicated is a shard with one row and one replica.
type replicated struct {
	*fixture
	primary, standby *realpg.Server
	ks               *keyspace.Keyspace
	visits           int // what the row has
}

func newReplicated(t *testing.T, cfg Config) *replicated {
	t.Helper()
	// The base backup for a second standby recycles the log, which the first one may still need on a busy machine.
	r := &replicated{primary: rig.OwnPostgres(t, map[string]string{"wal_keep_size": "256MB"}), ks: users(t)}
	r.fixture = fixtureAt(t, r.primary.DSN(), cfg, usersTable, `insert into users (id, name) values (1, 'one')`)
	r.standby = r.primary.Standby(t)
	r.use(r.primary.DSN(), r.standby.DSN())
	r.run()
	r.awaitServed()
	return r
}

func (r *replicated) use(primary string, replicas ...string) {
	r.t.Helper()
	if err := r.Apply([]ShardConfig{{Name: "s1", DSN: primary, MaxConnections: 9, Replicas: replicas}}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replicated) replica() ReplicaStats { return r.Pools()[0].Replicas[0] }

// change changes the row and reads it at once, with one that is not there.
func (r *replicated) change() {
	r.t.Helper()
	r.visits++
	r.exec(`update users set visits = $1`, r.visits)
	rows, view, err := r.Load(r.t.Context(), "s1", r.ks, []keyspace.Key{key(r.t, r.ks, "user:2"), key(r.t, r.ks, "user:1")})
	if err != nil {
		r.t.Fatal(err)
	}
	want := fmt.Sprintf(`{"id":1,"name":"one","email":null,"visits":%d}`, r.visits)
	if string(rows[1].Body) != want || rows[0].Found || rows[0].Err != nil || !view.Same(at) {
		r.t.Fatalf("read %+v and %s at view %v, want nothing and %s; %+v", rows[0], rows[1].Body, view, want, r.replica())
	}
}

func (r *replicated) awaitServed() {
	r.t.Helper()
	before := r.replica().Loads.Served
	rig.Await(r.t, "the replica serves", func() bool { r.change(); return r.replica().Loads.Served > before })
}

// awaitFault goes on until the replica is said to have that fault, and it must serve nothing meanwhile.
func (r *replicated) awaitFault(text string) {
	r.t.Helper()
	before := r.replica().Loads.Served
	rig.Await(r.t, "the replica "+text, func() bool { r.change(); return strings.Contains(r.replica().Fault, text) })
	if now := r.replica(); now.Loads.Served != before {
		r.t.Fatalf("it has served: %+v", now)
	}
}

func (r *replicated) on(s *realpg.Server, sql string) {
	r.t.Helper()
	if _, err := rig.Connect(r.t, s.DSN()).Exec(r.t.Context(), sql); err != nil {
		r.t.Fatalf("%s: %v", sql, err)
	}
}

// Guards P3 and P7: a load has all that was committed before it, and does not fail, whatever becomes of a replica.
func TestAReplicaIsReadOnlyWhileItKeepsUp(t *testing.T) {
	t.Parallel()
	r := newReplicated(t, Config{LoadTimeout: 8 * time.Second})
	// At this level the snapshot would be older than the wait for the mark.
	r.use(r.primary.DSN(), r.standby.DSN()+"&default_transaction_isolation=repeatable%20read")
	r.awaitServed()
	for range 100 {
		r.change()
	}
	for name, want := range map[string]int{"ringside_shard_replica_up": 1, "ringside_shard_replica_loads_total": 4} {
		if got := testutil.CollectAndCount(r.metrics, name); got != want {
			t.Errorf("%d series of %s, want %d", got, name, want)
		}
	}

	r.exec(`set synchronous_commit = off`) // what is seen is not flushed yet
	for range 20 {
		r.change()
	}
	r.exec(`reset synchronous_commit`)
	r.awaitServed()

	r.on(r.standby, `select pg_wal_replay_pause()`)
	r.change() // it may have been waiting for this one record
	r.awaitFault("lags")
	r.on(r.standby, `select pg_wal_replay_resume()`)
	r.awaitServed()

	if err := r.standby.Pause(); err != nil {
		t.Fatal(err)
	}
	r.change()
	if err := errors.Join(r.standby.Resume(), r.standby.Kill()); err != nil {
		t.Fatal(err)
	}
	r.awaitFault("refused")
	if err := errors.Join(r.Down("s1"), r.standby.Restart(t.Context())); err != nil {
		t.Fatal(err)
	}
	r.awaitServed()

	// Who owns a row the primary says.
	k := key(t, r.ks, "user:1")
	rig.Await(t, "the replica leaves it to the primary", func() bool {
		r.setOwner(k.ShardVnode, "closed")
		if rows, _, err := r.Load(t.Context(), "s1", r.ks, []keyspace.Key{k}); err != nil || !errors.Is(rows[0].Err, shard.ErrNotOwner) {
			t.Fatalf("a row that is closed: %+v, %v", rows, err)
		}
		return r.replica().Loads.Changed > 0
	})

	// Without the primary nobody knows what is new.
	if err := r.primary.Kill(); err != nil {
		t.Fatal(err)
	}
	rows, _, err := r.Load(t.Context(), "s1", r.ks, []keyspace.Key{key(t, r.ks, "user:2")})
	if _, down := errors.AsType[*shard.DownError](err); !down {
		t.Errorf("without the primary: %+v, %v", rows, err)
	}
}

// Guards P3: what is no standby of the shard as it is now serves nothing, however far its log goes, and the operator is told why.
func TestAReplicaOfSomethingElseIsNotRead(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newReplicated(t, Config{})
	r.exec(`create role reader login in role pg_read_all_data`)
	r.use(r.primary.DSN(), strings.Replace(r.standby.DSN(), "ringside@", "reader@", 1))
	r.awaitFault("grant pg_read_all_stats")
	r.exec(`grant pg_read_all_stats to reader`)
	r.awaitServed()

	r.exec(`revoke execute on function pg_last_wal_replay_lsn from public`)
	r.use(r.primary.DSN(), strings.Replace(r.standby.DSN(), "ringside@", "reader@", 1)+"&application_name=anew")
	rig.Await(t, "the missing right is named", func() bool {
		return strings.Contains(r.replica().Fault, "permission denied for function pg_last_wal_replay_lsn")
	})
	r.awaitFault("grant it what the server names")
	r.exec(`grant execute on function pg_last_wal_replay_lsn to reader`)
	r.awaitServed()

	// The defaults of a replica do not matter. A standby refuses every query at this level.
	r.exec(`alter role reader set default_transaction_isolation = serializable`)
	r.exec(`alter role reader set timezone = 'Asia/Tokyo'`)
	r.change()
	r.awaitServed()
	reader := strings.Replace(r.standby.DSN(), "ringside@", "reader@", 1)
	for _, dsn := range []string{reader, realpgbouncer.Start(t, reader, realpgbouncer.Options{}).DSN()} {
		r.use(r.primary.DSN(), dsn)
		r.awaitServed()
	}

	r.use(r.primary.DSN(), r.primary.DSN())
	r.awaitFault("not in hot standby")

	heir := r.primary.Standby(t)
	r.on(heir, `select pg_promote()`)
	r.exec(`create table ahead as select generate_series(1, 100000)`)
	r.sql = rig.Connect(t, heir.DSN())
	r.use(heir.DSN(), r.standby.DSN())
	r.awaitFault("follows timeline 1, and the primary is on 2")
}
