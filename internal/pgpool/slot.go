package pgpool

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
)

// The server itself enforces the budget. Before a session does any work it takes one of the numbered slots, a
// session-level advisory lock, or it is closed. The server frees the slot when the session ends, whatever has become of
// its sidecar. So the budget holds under any partition, and gossip only says how many slots each sidecar should aim at.
//
// A sidecar without any session is starving. It signals that by holding key 0 while it waits for a slot.

const (
	// LockSlot is the class of the advisory locks: keys from 1 are the slots, and key 0 is the starving signal.
	LockSlot = 0x52530004

	// NoSlotYet must begin every statement of a session that has no slot, so that listedSQL does not count it. Sidecars
	// of different versions look for each other's mark, so the text cannot change.
	NoSlotYet = "/* in the door */"

	// StarvingWait is how long a starving sidecar waits for a slot. The others see its signal at their next probe.
	StarvingWait = 1200 * time.Millisecond
	// starvingPoll is the first pause between its tries.
	starvingPoll = 15 * time.Millisecond
	// lastStarvingPoll is the longest that this pause grows to.
	lastStarvingPoll = 120 * time.Millisecond
	// starvingIdleTimeout is the idle_session_timeout of the session that signals.
	starvingIdleTimeout = 5 * time.Second

	// listedWait bounds the wait for sessions that have freed their slots to leave pg_stat_activity.
	listedWait = 300 * time.Millisecond
	// listedPause is the first pause of that wait. It doubles each time, because the view is expensive.
	listedPause = 5 * time.Millisecond
)

// NoneStarvingSQL is a boolean expression that is false while a sidecar is starving.
var NoneStarvingSQL = fmt.Sprintf("pg_try_advisory_xact_lock_shared(%d, 0)", LockSlot)

// roomSQL is an expression for the connections that the server has left beyond three, which stay with other programs
// even if the budget is too large for the server. It is negative if the session itself has one of those. So that a
// crowded server can be used at all, the first slot and the last are granted nonetheless.
const roomSQL = `(pg_catalog.current_setting('max_connections')::int - 3
- pg_catalog.current_setting('superuser_reserved_connections')::int
- coalesce(pg_catalog.current_setting('reserved_connections', true)::int, 0)
- (select pg_catalog.sum(numbackends) from pg_catalog.pg_stat_database)::int)`

// slotSQL takes the lowest free one of $2 slots, and returns its number; LIMIT ends the scan at the first lock that it
// gets. It returns 0 if none is free. It marks the session with the lock ($3, $4). It also turns on TCP keep-alives: by
// default, a server would keep the slots of a machine that has vanished for two hours.
const slotSQL = NoSlotYet + ` select coalesce((select case when pg_try_advisory_lock_shared($3::int, $4::int) ||
set_config('tcp_keepalives_idle', '15', false) || set_config('tcp_keepalives_interval', '5', false)
|| set_config('tcp_keepalives_count', '3', false) || set_config('tcp_user_timeout', '30000', false) is not null
then n end from generate_series(1, case when ` + roomSQL + ` < 0 then 1 else $2::int end) n
where pg_try_advisory_lock($1::int, n) limit 1), 0)`

// signalSQL raises the starving signal, and returns no row if another session has raised it. Other sidecars yield to
// the signal, so it must not outlive a sidecar that is paused or gone: the server ends the session after $2 of
// idleness. The first column is the former timeout, which unsignalSQL restores.
const (
	signalSQL = NoSlotYet + ` select current_setting('idle_session_timeout'),
set_config('idle_session_timeout', $2, false) where pg_try_advisory_lock($1::int, 0)`
	unsignalSQL = `select pg_advisory_unlock($1::int, 0), set_config('idle_session_timeout', $2, false)`
)

// listedSQL counts the sidecars' sessions in pg_stat_activity, except those without a slot. Their last statement is
// none, pgx's check for a primary or a standby, or marked.
const listedSQL = `select count(*) from pg_stat_activity
where datname = current_database() and application_name = current_setting('application_name')
and query not in ('', 'show transaction_read_only', 'select pg_is_in_recovery()')
and query not like '` + NoSlotYet + `%'`

// listedHoldersSQL is listedSQL for a client session that has waited for its slot. The names and statements of client
// sessions can be anything, so it counts the processes that hold a slot, and those of $1, which have held one.
var listedHoldersSQL = fmt.Sprintf(`select count(*) from pg_catalog.pg_stat_activity
where pid = any($1::int[]) or pid in (select pid from %s and classid = %d and objid <> 0)`, ownLocksSQL, LockSlot)

// slots is what a pool knows of the server's slots.
type slots struct {
	budget       atomic.Int32
	denials      atomic.Uint64 // new sessions that found none free
	contested    atomic.Bool   // a session has tried to take one
	behindPooler atomic.Bool   // the last new session was a shared one: the pooler is the budget

	deniedAt atomic.Pointer[time.Time] // of the last of the denials

	vacateAbove atomic.Int32 // if not 0, one slot above it is wanted for a client session

	mu    sync.Mutex
	since time.Time // when the pool last went from no session to one
}

func (s *slots) count() int { return Slots(int(s.budget.Load())) }

// abolished reports whether conn holds a slot that the budget has no more.
func (s *slots) abolished(conn *pgx.Conn) bool { return linkOf(conn.PgConn()).slot > s.count() }

// inTheWay reports whether conn has a slot that would do for a waiting client session.
func (s *slots) inTheWay(conn *pgx.Conn) bool {
	above := int(s.vacateAbove.Load())
	return above > 0 && linkOf(conn.PgConn()).slot > above
}

// unwanted reports whether the caller must close the idle conn. Of those that are inTheWay, it picks one.
func (s *slots) unwanted(conn *pgx.Conn) bool {
	return s.abolished(conn) || s.inTheWay(conn) && s.vacateAbove.Swap(0) > 0
}

func (s *slots) noteDenial(now time.Time) {
	s.denials.Add(1)
	s.deniedAt.Store(&now)
}

// scarce reports whether a new session of the pool has found no slot free within contentionMemory.
func (s *slots) scarce() bool {
	at := s.deniedAt.Load()
	return at != nil && time.Since(*at) < contentionMemory
}

func (s *slots) gotFirst() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = time.Now()
}

func (s *slots) heldFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.since)
}

type slotWaitKey struct{}

// withSlotWait makes a session that is opened under ctx wait for a slot if the pool is starving. A context is the only
// way to pass that through pgxpool.
func withSlotWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, slotWaitKey{}, true)
}

// takeSlot gives a new session a slot, or returns errNoSlot.
func (p *Pool) takeSlot(ctx context.Context, conn *pgx.Conn) error {
	p.slots.contested.Store(true)
	var maxWait time.Duration
	if ctx.Value(slotWaitKey{}) != nil && p.Held() == 0 {
		maxWait = StarvingWait
	}
	started := time.Now()
	ctx, cancel := context.WithTimeout(ctx, p.cfg.SlotTimeout+maxWait)
	defer cancel()
	var signal starvingSignal
	for pause := starvingPoll; ; pause = wait.Backoff(pause, starvingPoll, lastStarvingPoll) {
		got, err := p.trySlot(ctx, conn)
		if err != nil {
			return err
		}
		if got {
			break
		}
		waits := time.Since(started) < maxWait
		if waits {
			if err := signal.raise(ctx, conn); err != nil {
				return err
			}
		}
		// While the semaphore admits everyone, only the session that signals may wait: all others would do so at once.
		if !waits || !signal.raised && admittedWithoutPermit(conn) {
			p.slots.noteDenial(time.Now())
			p.backoff.refused(time.Now(), rand.Float64())
			return errNoSlot
		}
		if err := wait.Sleep(ctx, pause/2+rand.N(pause/2)); err != nil {
			return err
		}
	}
	p.backoff.reset()
	if err := signal.lower(ctx, conn); err != nil {
		return err
	}
	if p.Held() == 0 {
		p.slots.gotFirst()
	}
	if p.TakesTurns() && ctx.Value(slotWaitKey{}) == nil {
		p.cfg.WakeMonitor() // it may have skipped probes, and can share this session
	}
	return nil
}

// trySlot reports whether the session has got a slot.
func (p *Pool) trySlot(ctx context.Context, conn *pgx.Conn) (bool, error) {
	l, count := linkOf(conn.PgConn()), int32(p.slots.count())
	err := conn.QueryRow(ctx, slotSQL, pgx.QueryExecModeExec, int32(LockSlot), count, int32(lockPoolOwner), p.owner).
		Scan(&l.slot)
	l.owner = p.owner
	return l.slot != 0, err
}

// starvingSignal is one session's hold on key 0. Closing the session lowers it too.
type starvingSignal struct {
	raised      bool
	idleTimeout string // the session's setting before the signal was raised
}

// raise raises the signal, unless this session or another one has done so.
func (s *starvingSignal) raise(ctx context.Context, conn *pgx.Conn) error {
	if s.raised {
		return nil
	}
	row := conn.QueryRow(ctx, signalSQL, pgx.QueryExecModeExec, int32(LockSlot), milliseconds(starvingIdleTimeout))
	err := row.Scan(&s.idleTimeout, nil)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	s.raised = err == nil
	return err
}

func (s *starvingSignal) lower(ctx context.Context, conn *pgx.Conn) error {
	if !s.raised {
		return nil
	}
	_, err := conn.Exec(ctx, unsignalSQL, pgx.QueryExecModeExec, int32(LockSlot), s.idleTimeout)
	return err
}

// awaitListed delays the return of a connect permit until the server lists no more sessions than there are slots.
// Without it the server would have more processes than the budget:
//
//  1. Session A ends and frees its slot. Its process is still there for a moment.
//  2. Session B takes that slot and returns its connect permit.
//  3. Session C connects with that permit, while A is still listed.
func (p *Pool) awaitListed(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.SlotTimeout)
	defer cancel()
	sql, args := listedSQL, []any{pgx.QueryExecModeExec}
	if holders := linkOf(conn.PgConn()).formerHolders; holders != nil {
		sql, args = listedHoldersSQL, append(args, holders)
	}
	for started, pause := time.Now(), listedPause; ; pause = wait.Backoff(pause, listedPause, listedWait) {
		var listed int
		if err := conn.QueryRow(ctx, sql, args...).Scan(&listed); err != nil {
			return err
		}
		if listed <= p.slots.count() || time.Since(started) > listedWait {
			return nil
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}
