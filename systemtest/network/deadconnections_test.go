package network

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// noticedWithin is the time in which both ends must have given a dead connection up.
const noticedWithin = 40 * time.Second

// A sessionView shows the sessions that one pod has on one shard.
type sessionView struct {
	pod    *pod
	direct *pgx.Conn
}

func viewSessions(p *pod, s *shardServer) sessionView {
	return sessionView{p, s.connect(s.server.DSN())}
}

func (v sessionView) exec(sql string) {
	v.pod.t.Helper()
	_, err := v.direct.Exec(v.pod.t.Context(), sql)
	rig.Must(v.pod.t, err)
}

// await waits until want sessions meet a condition on pg_stat_activity.
func (v sessionView) await(limit time.Duration, want int, condition string) {
	t := v.pod.t
	t.Helper()
	rig.Must(t, rig.Poll(limit, func() error {
		var got []string
		sql := `select array_agg(concat_ws(' ', application_name, state, left(query, 60)))
			from pg_stat_activity where client_addr = $1 and ` + condition
		rig.Must(t, v.direct.QueryRow(t.Context(), sql, v.pod.addr).Scan(&got))
		if len(got) != want {
			return fmt.Errorf("want %d sessions of %s where %s, got %q", want, v.pod.name, condition, got)
		}
		return nil
	}))
}

// occupy has n clients each run a statement in a session of its own. The server replies when finish is called.
func (v sessionView) occupy(n int) (finish func(), clients *sync.WaitGroup) {
	t := v.pod.t
	t.Helper()
	v.exec("select pg_advisory_lock(1)")
	clients = new(sync.WaitGroup)
	for range n {
		conn := v.pod.connect(sqlPort).PgConn()
		clients.Go(func() { _ = conn.Exec(t.Context(), "select pg_advisory_xact_lock_shared(1)").Close() }) // a fault may end it
		t.Cleanup(clients.Wait)
	}
	v.await(rig.Limit, n, "wait_event = 'advisory'")
	return func() { v.exec("select pg_advisory_unlock(1)") }, clients
}

// fillPool leaves n idle sessions in the sidecar's pool.
func (v sessionView) fillPool(n int) {
	t := v.pod.t
	t.Helper()
	var clients []*pgx.Conn
	for range n {
		clients = append(clients, v.pod.connect(sqlPort))
	}
	for _, sql := range []string{"begin", "select pg_sleep(0)", "commit"} {
		for _, conn := range clients {
			rig.Must(t, conn.PgConn().Exec(t.Context(), sql).Close())
		}
	}
}

func TestTheSlotsOfAVanishedBusyPodAreFreed(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 2, caches: 1, shards: 1})
	gone, healthy := viewSessions(c.pods[0], c.shards[0]), viewSessions(c.pods[1], c.shards[0])
	const sessions = 25
	finish, _ := gone.occupy(sessions)

	c.isolate(gone.pod.host)
	deadline := time.Now().Add(noticedWithin)
	finish() // no reply is acknowledged, so the server sends no keepalive

	err := rig.Poll(noticedWithin, func() error {
		if got := healthy.pod.status(); !strings.Contains(got, "sidecar a1 is silent and holds SQL sessions on shard s1") {
			time.Sleep(250 * time.Millisecond) // each poll costs a process
			return fmt.Errorf("status does not name the pod and its sessions:\n%s", got)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	gone.await(time.Until(deadline), 0, "pid in (select pid from pg_locks where locktype = 'advisory')")
	finish, _ = healthy.occupy(sessions)
	finish()
	healthy.pod.awaitStatus(allIsWell)
}

func TestTheSuccessorOfALonePodGetsItsSlots(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := newCluster(t, layout{pods: 2, caches: 1, shards: 1})
	gone, successor := viewSessions(c.pods[0], c.shards[0]), viewSessions(c.pods[1], c.shards[0])
	gone.pod.start()
	const sessions = 40 // more than half of the slots
	finish, _ := gone.occupy(sessions)

	c.isolate(gone.pod.host)
	finish()
	gone.await(noticedWithin, 0, "application_name = 'ringside'")
	gone.await(rig.Limit, sessions, "application_name = 'ringside sql'")

	successor.pod.start()
	finish, _ = successor.occupy(sessions)
	finish()
	gone.await(rig.Limit, 0, "application_name = 'ringside sql'")
}

// The polls reconnect before the shard counts as silent, so no liveness check of the shard finds the dead sessions.
func TestIdleSessionsThatAFirewallForgotAreNotReused(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 1, caches: 1, shards: 1})
	p, shard := c.pods[0], viewSessions(c.pods[0], c.shards[0])
	shard.fillPool(10)

	c.forgetConnections([]*host{p.host}, c.others(p.host))
	forgotten := time.Now()
	rig.Await(t, "the polls have a new session", func() (found bool) {
		const sql = `select exists (select from pg_stat_activity where client_addr = $1 and backend_start > $2
			and application_name = 'ringside' and query_start > backend_start + interval '1 s')`
		rig.Must(t, shard.direct.QueryRow(t.Context(), sql, p.addr, forgotten).Scan(&found))
		return found
	})

	for i := range 3 {
		conn := p.connect(sqlPort)
		brief, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		if err := conn.PgConn().Exec(brief, "begin; select pg_sleep(0)").Close(); err != nil {
			t.Errorf("new client %d: %v", i+1, err)
		}
		cancel()
	}
}

func TestAFirewallThatForgetsLeavesNoClientHanging(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 1, caches: 1, shards: 1})
	p, shard := c.pods[0], viewSessions(c.pods[0], c.shards[0])
	listener, writer := p.connect(sqlPort), p.connect(sqlPort)
	for conn, sql := range map[*pgx.Conn]string{listener: "listen news", writer: "select pg_advisory_lock(2)"} {
		_, err := conn.Exec(t.Context(), sql)
		rig.Must(t, err)
	}
	popper, err := p.DialContext(t.Context(), "tcp", redisPort)
	rig.Must(t, err)
	defer popper.Close()
	_, err = fmt.Fprint(popper, "BLPOP queue 0\r\n")
	rig.Must(t, err)
	finish, busy := shard.occupy(3)
	shard.fillPool(10)

	old := fmt.Sprintf("backend_start < '%s'", time.Now().Format(time.RFC3339Nano))
	c.forgetConnections([]*host{p.host}, c.others(p.host))
	deadline := time.Now().Add(noticedWithin)
	finish()

	ctx, cancel := context.WithDeadline(t.Context(), deadline)
	defer cancel()
	rig.Must(t, popper.SetDeadline(deadline))
	var deaf sync.WaitGroup
	defer deaf.Wait()
	for name, waitFor := range map[string]func() error{
		"LISTEN":                  func() error { return listener.PgConn().WaitForNotification(ctx) },
		"an unacknowledged query": func() error { return writer.PgConn().Exec(ctx, "select pg_sleep(0)").Close() },
		"BLPOP": func() error {
			_, err := popper.Read(make([]byte, 1))
			return err
		},
	} {
		deaf.Go(func() {
			if err := waitFor(); err == nil || time.Now().After(deadline) {
				t.Errorf("%s was not closed in time: %v", name, err)
			}
		})
	}

	// The first new client may come before the sidecar has noticed, and meet a dead session with its login or with its
	// statement. Each client keeps its session, so the next takes another.
	beginAsNewClient := func() error {
		login, cancel := context.WithTimeout(t.Context(), rig.Limit)
		defer cancel()
		conn, err := p.tryConnect(login, sqlPort)
		if err != nil {
			return fmt.Errorf("the login: %w", err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) }) // the sidecar may have closed it
		brief, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		return conn.PgConn().Exec(brief, "begin; select pg_sleep(0)").Close()
	}
	for i := range 6 {
		if err := beginAsNewClient(); err != nil && i > 0 {
			t.Errorf("new client %d: %v", i+1, err)
		}
	}
	shard.await(time.Until(deadline), 0, old+" and pid in (select pid from pg_locks where locktype = 'advisory')")
	busy.Wait()
	deaf.Wait()
	c.awaitWell()
	p.servesBothPorts()
}

// A timeout on unacknowledged data must not end a peer that only keeps its window closed.
func TestASlowReaderAndABlockedCopyStayConnected(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 2, caches: 1, shards: 1})
	p, shard := c.pods[0], viewSessions(c.pods[0], c.shards[0])
	reader, copier := p.connect(sqlPort).PgConn(), p.connect(sqlPort).PgConn()
	rig.Must(t, copier.Exec(t.Context(), `create table notes (line text check (
		length(line) > 1 or pg_advisory_xact_lock_shared(1)::text = ''))`).Close())
	shard.exec("select pg_advisory_lock(1)")

	const rows = 500 // of 100 kB: more than all buffers on the way
	result := reader.Exec(t.Context(), fmt.Sprintf("select repeat('x', 100000) from generate_series(1, %d)", rows))
	copied := make(chan error, 1)
	go func() {
		data := "x\n" + strings.Repeat(strings.Repeat("x", 100000)+"\n", rows)
		_, err := copier.CopyFrom(t.Context(), strings.NewReader(data), "copy notes from stdin")
		copied <- err
	}()
	const stuck = "wait_event in ('ClientWrite', 'advisory')"
	shard.await(rig.Limit, 2, stuck)
	time.Sleep(noticedWithin)
	shard.await(rig.Limit, 2, stuck)

	shard.exec("select pg_advisory_unlock(1)")
	rig.Must(t, <-copied)
	rig.Must(t, result.Close())
}

// The application of a frozen sidecar goes on, and still relies on its lock.
func TestTheClientOfAFrozenSidecarKeepsItsSessionLock(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 2, caches: 1, shards: 1})
	p := c.pods[0]
	holder := p.connect(sqlPort)
	_, err := holder.Exec(t.Context(), "select pg_advisory_lock(1)")
	rig.Must(t, err)

	rig.Must(t, p.process.Pause())
	time.Sleep(noticedWithin)
	c.pods[1].awaitStatus("sidecar a1 is silent and holds SQL sessions")
	rig.Must(t, p.process.Resume())
	c.awaitWell()

	var held bool
	rig.Must(t, holder.QueryRow(t.Context(), "select pg_advisory_unlock(1)").Scan(&held))
	if !held {
		t.Error("the lock is gone")
	}
}
