package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// sleeping returns a statement that sleeps until it is cancelled, on the shard of a key, and a function that returns
// the process id of its session once it does.
func sleeping(c *cluster, shard int, key int64) (sql string, session func() string) {
	c.Helper()
	admin := connect(c, c.direct(shard, "ringside"))
	admin.exec("insert into users values ($1) on conflict do nothing", key)
	sql = fmt.Sprintf("select pg_sleep(600) from users where id = %d", key)
	return sql, func() (pid string) {
		c.Helper()
		rig.Eventually(c, func() error {
			const asleep = "select pid from pg_stat_activity where wait_event = 'PgSleep' and query like $1"
			if pid = admin.exec(asleep, "%"+sql+"%"); pid == "" {
				return fmt.Errorf("no session runs %s", sql)
			}
			return nil
		})
		return pid
	}
}

const (
	cancelledSleep = "Columns(pg_sleep:2278) Error(57014) Ready(I)"
	selectedOne    = "Columns(?column?:23) Row(1) Complete(SELECT 1) Ready(I)"
)

func TestCancelReachesEachShard(t *testing.T) {
	c := twoShards(t)
	a := dial(t, c.endpoint())
	for shard := range c.shards {
		sleep, asleep := sleeping(c, shard, c.keysOn(shard, 100, 1)[0])
		a.send(msgQuery(sleep))
		asleep()
		a.cancel()
		rig.Must(t, differ("the cancelled statement", a.until("Ready"), cancelledSleep))

		a.query("create table cancelled_ddl (n int)")
		blocker, admin := connect(t, c.direct(shard, "app")), connect(t, c.direct(shard, "ringside"))
		blocker.exec("begin; lock cancelled_ddl")
		a.send(msgQuery("alter table cancelled_ddl add m int"))
		admin.await("1", "select count(*) from pg_locks where relation = 'cancelled_ddl'::regclass and not granted")
		a.cancel()
		rig.Must(t, differ("the cancelled DDL", a.until("Ready"), "Error(57014) Ready(I)"))
		blocker.exec("rollback")
		rig.Must(t, differ("the next statement", a.query("drop table cancelled_ddl"), "Complete(DROP TABLE) Ready(I)"))
	}
}

func TestALateCancelHitsNoOtherClient(t *testing.T) {
	c := fewSessions(t)
	newCrowd(c, 1)
	a, b := dial(t, c.endpoint()), connect(t, c.endpoint())
	rig.Background(t, 0, func() {
		if _, err := b.try("select pg_sleep(0.005)"); err != nil && !t.Failed() {
			t.Errorf("the other client: %v", err)
		}
	})
	// The statement ends at about the time at which the cancel arrives, and the other client is next in its session.
	for round := range 60 {
		a.send(msgQuery(fmt.Sprintf("select pg_sleep(%d / 1e4)", round)))
		a.cancel()
		if got := a.until("Ready"); !strings.HasSuffix(got, "Complete(SELECT 1) Ready(I)") &&
			!strings.HasSuffix(got, "Error(57014) Ready(I)") {
			t.Fatalf("the cancelled statement: %s", got)
		}
		rig.Must(t, differ("the statement after a cancel", a.query("select 1"), selectedOne))
	}
}

func TestCancelEndsTheWaitForASession(t *testing.T) {
	c := fewSessions(t)
	newCrowd(c, 0)
	a := dial(t, c.endpoint())
	got := a.askAndCancel(msgQuery("select from notes"))
	rig.Must(t, differ("the waiting statement", got, "Error(57014) Ready(I)"))
}

func TestAClientThatVanishesFreesItsSessionAndLocks(t *testing.T) {
	const update = "update users set visits = 7 where id = 200"
	for name, leave := range map[string]func(w *wire, sleep func()){
		"in a transaction": func(w *wire, _ func()) { w.query("begin;" + update) },
		"in a statement": func(w *wire, sleep func()) {
			w.query("begin;" + update)
			sleep()
		},
		"in a pipeline": func(w *wire, _ func()) {
			w.send(append(msgsOnce(update), msgFlush)...)
			w.until("Complete")
		},
		"in a message": func(w *wire, _ func()) {
			w.query("begin;" + update)
			_, err := w.Conn.Write([]byte("Q\x00\x00\x00\x0bcomm"))
			rig.Must(w.t, err)
		},
		"in COPY": func(w *wire, _ func()) {
			w.send(msgQuery(update + "; copy notes from stdin"))
			w.until("CopyIn")
			w.send(msgCopyData("200\thalf"))
		},
		"with rows unread": func(w *wire, _ func()) {
			w.send(msgQuery(update + "; select repeat('x', 10000), generate_series(1, 1000000000)"))
			w.until("Row")
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := fewSessions(t)
			newCrowd(c, 1)
			sleep, asleep := sleeping(c, 0, 200)
			a := dial(t, c.endpoint())
			leave(a, func() {
				a.send(msgQuery(sleep))
				asleep()
			})
			a.drop()
			b := connect(t, c.endpoint())
			b.want("0", "select visits from users where id = 200 for update")
			b.want("", "select id from notes where id = 200")
		})
	}
}

// lostSession fails unless the answer is an error that drivers take for the loss of a server, followed by this status.
func lostSession(w *wire, answer, status string) {
	w.t.Helper()
	code := w.lastError.Code
	if !strings.HasSuffix(answer, "Error("+code+") "+status) || !strings.HasPrefix(code, "08") && !strings.HasPrefix(code, "57P") {
		w.t.Fatalf("got %s (%s), want an error of class 08 or 57P and %s", answer, w.lastError.Message, status)
	}
}

func TestAClientGoesOnAfterItsSessionIsKilled(t *testing.T) {
	c := twoShards(t)
	key := c.keysOn(1, 300, 1)[0]
	sleep, asleep := sleeping(c, 1, key)
	admin, a := connect(t, c.direct(1, "ringside")), dial(t, c.endpoint())
	kill := func(pid string) { admin.want("t", "select pg_terminate_backend($1, 60000)", pid) }
	a.query("set work_mem = '7MB'")
	a.ask(msgParse("s", fmt.Sprintf("select visits, current_setting('work_mem') from users where id = %d", key)), msgSync)
	goesOn := func() {
		t.Helper()
		rig.Must(t, differ("the next statement", a.ask(msgBind("", "s"), msgExecute("", 0), msgSync),
			"BindComplete Row(0|7MB) Complete(SELECT 1) Ready(I)"))
	}

	a.send(msgQuery(sleep))
	kill(asleep())
	lostSession(a, a.until("Ready"), "Ready(I)")
	goesOn()

	// The rest of a transaction must not run without its beginning.
	update := fmt.Sprintf("update users set visits = visits + 1 where id = %d", key)
	for _, next := range []struct{ sql, status string }{{update, "Ready(E)"}, {"commit", "Ready(I)"}} {
		a.query("begin;" + update)
		kill(admin.exec("select pid from pg_stat_activity where backend_xid = (select xmax from users where id = $1)", key))
		lostSession(a, a.query(next.sql), next.status)
		a.query("rollback")
		goesOn()
	}
}

// A client that went on would take its lock for granted.
func TestAClientIsToldThatItsSessionLockIsLost(t *testing.T) {
	c := oneShard(t)
	a := dial(t, c.endpoint())
	a.query("select pg_advisory_lock(400)")
	connect(t, c.direct(0, "ringside")).want("t",
		"select pg_terminate_backend(pid, 60000) from pg_locks where locktype = 'advisory' and classid = 0 and objid = 400")
	if got := a.until("Ready"); !strings.HasPrefix(got, "Fatal(") || !strings.HasSuffix(got, closed) {
		t.Errorf("the client got %s, want a fatal error", got)
	}
}

func TestAClientGoesOnAfterAShardIsKilled(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{shards: 2, config: "invalidation: off"})
	home, lost := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	insert := func(key int64) string { return fmt.Sprintf("insert into users values (%d)", key) }
	a := dial(t, c.endpoint())
	a.query("begin;" + insert(lost))
	rig.Must(t, c.shards[1].Kill())

	lostSession(a, a.query("commit"), "Ready(I)")
	lostSession(a, a.query(insert(lost)), "Ready(I)")
	if !strings.Contains(a.lastError.Message, "s2") {
		t.Errorf("the error does not name the shard: %s", a.lastError.Message)
	}
	const inserted = "Complete(INSERT 0 1) Ready(I)"
	rig.Must(t, differ("the other shard", a.query(insert(home)), inserted))

	rig.Must(t, c.shards[1].Restart(t.Context()))
	c.awaitShardServed(1)
	rig.Must(t, differ("after the restart", a.query(insert(lost)), inserted))
}

func TestAnIdleTransactionIsEnded(t *testing.T) {
	t.Parallel()
	c := start(t, plan{endpoint: []string{"idle_transaction: 1s"}, config: "invalidation: off"})
	idle, owner := connect(t, c.endpoint()), connect(t, c.direct(0, "app"))
	idle.exec("set work_mem = '7MB'; listen idle")
	owner.exec("insert into users values (1), (2), (3)")

	inTransaction, inPipeline := dial(t, c.endpoint()), dial(t, c.endpoint())
	inTransaction.query("set idle_in_transaction_session_timeout = 0; begin; update users set visits = 7 where id = 1")
	inPipeline.send(append(msgsOnce("update users set visits = 7 where id = 2"), msgFlush)...)
	inPipeline.until("Complete")
	idle.exec("begin; update users set visits = 1 where id = 3; select pg_sleep(1.5); commit") // it is busy, not idle

	for _, w := range []*wire{inTransaction, inPipeline} {
		rig.Must(t, differ("the idle client", w.until("Ready"), "Fatal(25P03) Closed"))
	}
	owner.want("0\n0\n1", "select visits from users order by id for update")
	idle.want("7MB", "show work_mem")
}
