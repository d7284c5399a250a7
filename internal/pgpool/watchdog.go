package pgpool

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/wait"
)

const (
	// lockHeartbeat and lockWatched are the classes of the advisory locks that mark a Watchdog's heartbeat session and
	// the session that it watches. Both have the same random key.
	lockHeartbeat = 0x52530021
	lockWatched   = 0x52530022

	watchdogName   = "ringside watchdog"
	heartbeatEvery = time.Second
)

// watchdogSQL waits for the end of the heartbeat session, and then ends the watched one. It polls and commits, because
// a statement that waited for the lock would hold a snapshot, and so hold up vacuum and index builds. It lets an index
// build finish, which blocks no writer, and also a commit that waits for a standby (see reapSQL).
func watchdogSQL(key int32) string {
	return fmt.Sprintf(`do $$ begin loop
	if pg_try_advisory_xact_lock(%[1]d, %[3]d) then
		perform case when a.wait_event is distinct from 'SyncRep'
			and not (a.state = 'active' and a.query ^@ 'create index concurrently') then pg_terminate_backend(a.pid) end
		from pg_catalog.pg_stat_activity a where a.pid in (select pid from %[4]s and classid = %[2]d and objid = %[3]d);
		exit when not found;
	end if;
	perform pg_sleep(0.2);
	commit;
end loop; end $$`, lockHeartbeat, lockWatched, key, ownLocksSQL)
}

// Watchdog makes the server end a session once this process has been frozen, or cut off, for FrozenAfter. It is for a
// session that no timer can bound, since it runs COPY or must idle while another server works. It needs no other
// sidecar and no grant, but two more sessions: one gets heartbeats under an idle limit, and one runs watchdogSQL.
type Watchdog struct {
	heartbeat, waiter *pgconn.PgConn
	stop              context.CancelFunc
	stopped           chan struct{}
}

// Watch starts a Watchdog for conn, which must come from Configure with OwnSession. ctx bounds only the start.
func Watch(ctx context.Context, conn *pgx.Conn) (*Watchdog, error) {
	w, key := &Watchdog{stopped: make(chan struct{})}, rand.Int32()
	mark := func(class int) string { return fmt.Sprintf(`select pg_advisory_lock(%d, %d)`, class, key) }
	idleLimit := `set idle_session_timeout = ` + milliseconds(FrozenAfter) + `; `
	_, err := conn.Exec(ctx, mark(lockWatched))
	if err == nil {
		w.waiter, err = openBeside(ctx, conn, idleLimit+`set statement_timeout = 0`)
	}
	if err == nil {
		w.heartbeat, err = openBeside(ctx, conn, idleLimit+mark(lockHeartbeat))
	}
	if err == nil {
		w.waiter.Frontend().SendQuery(&pgproto3.Query{String: watchdogSQL(key)}) // its answer is never read
		err = w.waiter.Frontend().Flush()
	}
	if err != nil {
		w.closeSessions()
		return nil, err
	}
	ctx, w.stop = context.WithCancel(context.WithoutCancel(ctx))
	go w.beat(ctx)
	return w, nil
}

// openBeside opens another session like conn, and runs sql there. After an error it may still return the session.
func openBeside(ctx context.Context, conn *pgx.Conn, sql string) (*pgconn.PgConn, error) {
	cc := conn.Config()
	cc.RuntimeParams["application_name"] = watchdogName
	other, err := pgconn.ConnectConfig(ctx, &cc.Config)
	if err != nil {
		return nil, err
	}
	return other, other.Exec(ctx, sql).Close()
}

func (w *Watchdog) beat(ctx context.Context) {
	defer close(w.stopped)
	defer w.closeSessions()
	for wait.Sleep(ctx, heartbeatEvery) == nil {
		if w.heartbeat.Ping(ctx) != nil {
			return
		}
	}
}

func (w *Watchdog) closeSessions() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, conn := range []*pgconn.PgConn{w.heartbeat, w.waiter} {
		if conn != nil {
			_ = conn.Close(ctx) // it has nothing to lose
		}
	}
}

// Close ends the heartbeats, so the server ends the watched session too if that is still open.
func (w *Watchdog) Close() {
	w.stop()
	<-w.stopped
}
