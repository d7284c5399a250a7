package pgpool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard"
)

// endpoint is a sidecar's pool with SQL clients. The test runs its probes.
type endpoint struct {
	*Pool
	t        *testing.T
	monitor  *Monitor
	claimant *Claimant
}

func newEndpoint(t *testing.T, dsn string, cfg Config) *endpoint {
	t.Helper()
	p := newPool(t, dsn, cfg)
	p.Clients().SetDSN(dsn)
	e := &endpoint{Pool: p, t: t, monitor: NewMonitor(p), claimant: p.Clients().NewClaimant(func() {})}
	t.Cleanup(e.monitor.Release)
	return e
}

// probe reports u, runs a round of the Monitor, and returns the grant.
func (e *endpoint) probe(u Usage) Grant {
	e.t.Helper()
	_, _ = e.claimant.Report(u)
	if err := e.arbitrate(e.t.Context()); err != nil {
		e.t.Fatal(err)
	}
	e.monitor.Maintain()
	a, _ := e.claimant.Report(u)
	return a
}

// arbitrate chooses its session as a sidecar does. A Monitor that kept its own at a limit of 1 would make it two.
func (e *endpoint) arbitrate(ctx context.Context) error {
	shares := e.monitor.MustShare() && e.Held() > 0
	conn := e.monitor.Conn()
	switch {
	case shares:
		s, err := e.monitor.Borrow(ctx)
		if err != nil {
			return err
		}
		defer s.Release()
		conn = s.Conn()
	case conn == nil:
		if err := e.monitor.Reserve(ctx); err != nil {
			return err
		}
		conn = e.monitor.Conn()
	}
	var s Signals
	sql := "select not " + NoneStarvingSQL + ", not " + e.monitor.NoDemandSQL()
	if err := conn.QueryRow(ctx, sql).Scan(&s.Starving, &s.Demand); err != nil {
		return err
	}
	return e.monitor.Arbitrate(ctx, conn, s)
}

func (e *endpoint) open(login Login) *ClientSession {
	e.t.Helper()
	s, err := e.claimant.Open(e.t.Context(), login)
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = s.Conn.Close() })
	return s
}

// speak continues a client session with pgconn.
func speak(t *testing.T, s *ClientSession) *pgconn.PgConn {
	t.Helper()
	cfg, err := pgconn.ParseConfig("host=127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgconn.Construct(&pgconn.HijackedConn{
		Conn: s.Conn, ParameterStatuses: s.Parameters, TxStatus: 'I', Config: cfg,
	})
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

var superuser = Login{User: "ringside"}

func (db *database) claimLocks() int {
	db.t.Helper()
	return db.count(`select count(*) from `+ownLocksSQL+` and classid = $1`, LockClaim)
}

func TestClientSessionIsTheRolesOwn(t *testing.T) {
	owned := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	db := &database{t: t, conn: connect(t, owned.SuperuserDSN)}
	db.exec(`alter role ` + owned.Other + ` set default_transaction_read_only = on`)
	db.exec(`alter role ` + owned.Other + ` set default_transaction_isolation = serializable`)
	var permits atomic.Int32
	semaphore := func(context.Context, string, int) (func(), bool) {
		permits.Add(1)
		return func() { permits.Add(-1) }, true
	}
	e := newEndpoint(t, owned.DSN+"&application_name=theirs&work_mem=5MB&options=-c%20search_path%3Dx", Config{
		Semaphore: semaphore,
	})
	e.probe(Usage{Wanted: 1})
	s := e.open(Login{User: owned.Other, IdleInTransactionTimeout: time.Minute})
	if _, raw := s.Conn.(*net.TCPConn); !raw || permits.Load() != 0 || s.Parameters["server_version"] == "" {
		t.Errorf("a %T with %d permits and the parameters %v", s.Conn, permits.Load(), s.Parameters)
	}

	conn := speak(t, s)
	const settings = `select string_agg(name, ' ' order by name) from pg_settings where source in ('session', 'client')`
	for _, c := range [][2]string{
		{`select count(*) from pg_settings where source = 'session'`, "0"},
		{settings, "application_name idle_in_transaction_session_timeout tcp_keepalives_count tcp_keepalives_idle " +
			"tcp_keepalives_interval"},
		{`select count(*) from pg_prepared_statements`, "0"},
		{`select string_agg(classid || '/' || objid, ' ' order by classid) from pg_locks where locktype = 'advisory'
			and pid = pg_backend_pid()`, fmt.Sprintf("%d/%d %d/%d", LockSlot, s.Slot, LockOwner, s.Owner)},
		{`reset all; select concat_ws('|', session_user, pg_backend_pid(), current_setting('ringside.endpoint'),
			current_setting('application_name'), current_setting('idle_in_transaction_session_timeout'),
			current_setting('transaction_isolation'))`,
			fmt.Sprintf("%s|%d|on|ringside sql|1min|serializable", owned.Other, s.PID)},
	} {
		results, err := conn.Exec(t.Context(), c[0]).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		if got := string(results[len(results)-1].Rows[0][0]); got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}

	sleeping := conn.Exec(t.Context(), "select pg_sleep(600)")
	rig.Await(t, "the statement runs", func() bool {
		return db.count(`select count(*) from pg_stat_activity where pid = $1 and wait_event = 'PgSleep'`, s.PID) == 1
	})
	if err := s.Cancel(t.Context()); err != nil {
		t.Fatal(err)
	}
	if pg, ok := errors.AsType[*pgconn.PgError](sleeping.Close()); !ok || pg.Code != "57014" {
		t.Errorf("after Cancel: %v", pg)
	}

	_, err := e.claimant.Open(t.Context(), Login{User: "no such role"})
	if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "28000" {
		t.Errorf("an unknown role: %v", err)
	}
	rig.Await(t, "the permit is returned", func() bool { return permits.Load() == 0 })
}

func TestClientSessionNeedsTheProbedDatabase(t *testing.T) {
	db := newDatabase(t)
	e := newEndpoint(t, db.dsn, Config{})
	e.probe(Usage{Wanted: 1})
	s := e.open(superuser)
	if !e.Clients().Reusable(s) {
		t.Error("a new session is not reusable")
	}
	e.Clients().SetDSN(rig.Postgres(t).DSN())
	if e.Clients().Reusable(s) {
		t.Error("a session of the former DSN is reusable")
	}
	if _, err := e.claimant.Open(t.Context(), superuser); !errors.Is(err, ErrOtherServer) {
		t.Errorf("another database: %v", err)
	}
}

func TestClientSessionsBesideAPooler(t *testing.T) {
	db := newDatabase(t)
	pooler := realpgbouncer.Start(t, db.dsn, realpgbouncer.Options{})
	e := newEndpoint(t, pooler.DSN(), Config{})
	e.SetFleet(Fleet{Sidecars: 100, SQL: 100})
	if a := e.probe(Usage{Wanted: 9}); !a.Open || a.Keep != 8 || db.claimLocks() != 0 {
		t.Errorf("allowed %+v with %d locks, want all 8 slots and no lock", a, db.claimLocks())
	}
	if _, err := e.claimant.Open(t.Context(), superuser); !errors.Is(err, ErrPooler) {
		t.Errorf("through the pooler: %v", err)
	}
	e.Clients().SetDSN(db.dsn)
	e.open(superuser)
	if n := db.slotsTaken(); n != 1 {
		t.Errorf("%d slots are taken, want 1", n)
	}
}

// A pooler keeps the Monitor's connection open while the server behind it is restarted or replaced.
func TestClientSessionsAfterARestartBehindAPooler(t *testing.T) {
	server := rig.OwnPostgres(t, nil)
	e := newEndpoint(t, realpgbouncer.Start(t, server.DSN(), realpgbouncer.Options{}).DSN(), Config{})
	e.Clients().SetDSN(server.DSN())
	e.probe(Usage{Wanted: 1})
	if err := errors.Join(server.Kill(), server.Restart(t.Context())); err != nil {
		t.Fatal(err)
	}
	e.probe(Usage{Wanted: 1})
	e.open(superuser)
}

func TestClientsCannotTakeReservedSlots(t *testing.T) {
	db := newDatabase(t)
	e := newEndpoint(t, db.dsn, Config{Budget: 5})
	e.SetFleet(Fleet{Sidecars: 100, SQL: 100})
	e.probe(Usage{Wanted: 4})
	if first, second := e.open(superuser), e.open(superuser); first.Slot != 4 || second.Slot != 3 {
		t.Errorf("the sessions have the slots %d and %d, want 4 and 3", first.Slot, second.Slot)
	}
	if _, err := e.claimant.Open(t.Context(), superuser); !IsNoSlot(err) {
		t.Errorf("a third session: %v", err)
	}
	newEndpoint(t, db.dsn, Config{Budget: 5}).probe(Usage{})

	e.SetBudget(2)
	_, err := e.claimant.Report(Usage{Wanted: 1})
	const cure = "at least 3 (ringside shard set s1 --max-connections N)"
	if !errors.Is(err, shard.ErrOverloaded) || !strings.Contains(err.Error(), cure) {
		t.Errorf("a budget of one slot: %v", err)
	}
}

// openBeside opens a session while the others probe, as a sidecar does: it tries again after each refusal.
func (e *endpoint) openBeside(u Usage, probeOthers func()) (s *ClientSession) {
	e.t.Helper()
	ended := make(chan error, 1)
	opening := false
	rig.Await(e.t, "a slot is handed over", func() bool {
		if probeOthers(); e.probe(u).Open && !opening {
			opening = true
			go func() {
				var err error
				s, err = e.claimant.Open(e.t.Context(), superuser)
				ended <- err
			}()
		}
		select {
		case err := <-ended:
			if opening = false; err != nil && !IsNoSlot(err) {
				e.t.Fatal(err)
			}
			return err == nil
		default:
			return false
		}
	})
	e.t.Cleanup(func() { _ = s.Conn.Close() })
	return s
}

// The pool that has grown belongs to a sidecar without SQL clients, and its Monitor has the last slot.
func TestPoolGivesWayToClients(t *testing.T) {
	db := newDatabase(t)
	busy, grown := newEndpoint(t, db.dsn, Config{Share: 1}), newEndpoint(t, db.dsn, Config{QueueWait: 4 * time.Second})
	busy.SetFleet(Fleet{Sidecars: 2, SQL: 1})
	grown.SetFleet(Fleet{Sidecars: 2, SQL: 1})
	busy.probe(Usage{})
	var held []*Session
	for range 6 {
		s, err := grown.Acquire(t.Context(), Request)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, s)
	}
	grown.probe(Usage{})
	for _, s := range held {
		s.Release()
	}
	if db.slotsTaken() != 8 {
		t.Fatalf("without clients: %d slots, want 8", db.slotsTaken())
	}
	for n := range 6 {
		busy.openBeside(Usage{Held: n, Wanted: 9}, func() {
			grown.rest.used(time.Now()) // at rest it would close its sessions anyway
			grown.probe(Usage{})
		})
	}
	if grown.Limit() != 1 || grown.Held() != 1 || db.claimLocks() != 0 {
		t.Errorf("the pool has %d sessions and a limit of %d, want 1; %d locks are left",
			grown.Held(), grown.Limit(), db.claimLocks())
	}
	grown.contention.note(time.Now().Add(-contentionMemory))
	if grown.probe(Usage{}); grown.Limit() != 8 {
		t.Errorf("long after the last wait: a limit of %d, want 8", grown.Limit())
	}
}

func TestASlotIsHandedOverBehindAPooler(t *testing.T) {
	db := newDatabase(t)
	pooler := realpgbouncer.Start(t, db.dsn, realpgbouncer.Options{})
	holder, waiter := newEndpoint(t, pooler.DSN(), Config{Budget: 2}), newEndpoint(t, pooler.DSN(), Config{Budget: 2})
	holder.Clients().SetDSN(db.dsn)
	waiter.Clients().SetDSN(db.dsn)
	holder.probe(Usage{Wanted: 1})
	only := holder.open(superuser)
	waiter.openBeside(Usage{Wanted: 1}, func() {
		if holder.probe(Usage{Held: 1, Wanted: 2}).Keep == 0 {
			_ = only.Conn.Close()
		}
	})
}

// An older build holds the flag while it has SQL clients, and yields only to claims.
func TestSlotsAreSharedWithOlderBuilds(t *testing.T) {
	db := newDatabase(t)
	e := newEndpoint(t, db.dsn, Config{Budget: 3})
	db.exec(`select pg_advisory_lock($1::int, 0), pg_advisory_lock($2::int, 2)`, LockClaim, LockSlot)
	s := e.openBeside(Usage{Wanted: 1}, func() {
		if db.count(`select count(*) from `+ownLocksSQL+` and classid = $1 and objid = $2`, LockClaim, claimWanted+2) > 0 {
			db.exec(`select pg_advisory_unlock($1::int, 2)`, LockSlot)
		}
	})
	if a := e.probe(Usage{Held: 1}); s.Slot != 2 || a.Keep != 0 {
		t.Errorf("it has slot %d, and may keep %d spare sessions", s.Slot, a.Keep)
	}
}

// Guards P6 where the budget is too large for the server.
func TestTheServersLastConnectionsStayWithOthers(t *testing.T) {
	server := rig.OwnPostgres(t, map[string]string{
		"max_connections": "10", "superuser_reserved_connections": "1", "autovacuum": "off",
	})
	e := newEndpoint(t, server.DSN(), Config{Budget: 64})
	e.probe(Usage{Wanted: 64})
	for range 5 {
		e.open(superuser)
	}
	if _, err := e.claimant.Open(t.Context(), superuser); !errors.Is(err, errNoSlot) {
		t.Errorf("a seventh session of nine: %v", err)
	}
	conn := connect(t, server.DSN())
	if got, err := e.trySlot(t.Context(), conn); got || err != nil {
		t.Errorf("a pool's session has got a slot: %v, %v", got, err)
	}
}

func TestTheMethodsOfTheReleaseOpenASession(t *testing.T) {
	e := newEndpoint(t, newDatabase(t).dsn, Config{})
	c, notified := e.Clients(), false
	c.SetSidecars(2)
	_, err := c.Report(Usage{Wanted: 1}, func() { notified = true })
	rig.Must(t, errors.Join(err, e.arbitrate(t.Context())))
	if a, err := c.Report(Usage{Wanted: 1}, nil); err != nil || a.Open != 1 || a.Keep != 6 || !notified {
		t.Fatalf("allowed %+v, %v; notified: %v", a, err, notified)
	}
	s, err := c.Open(t.Context(), superuser)
	rig.Must(t, err)
	defer s.Conn.Close()
	if c.LostSlot(s) {
		t.Error("a new session has lost its slot")
	}
}
