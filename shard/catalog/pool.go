package catalog

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/pgpool"
)

const (
	// idleSlots is how many sessions the whole cluster may keep open between calls.
	idleSlots = 16
	// idleTime is how long a session stays open after its last call. It outlasts the pauses of a sidecar that polls.
	idleTime = 4 * time.Second
	// turnWait is how long a call waits for the call before it, and so for its session, before it opens another.
	turnWait = 50 * time.Millisecond

	// idleSlotSQL takes a slot for as long as the session lives. The keys are negative, since the others are permits.
	idleSlotSQL = `select exists (select from generate_series(1, $2::int) n where pg_try_advisory_lock($1::int, -n))`
	triedKey    = "ringside.tried"
)

// idlePolicy closes the sessions that no call uses. A sidecar keeps one, for idleTime, and only if that holds one of
// the cluster's idleSlots. A session without a slot serves its calls all the same, and closes after them.
type idlePolicy struct {
	db   *pgxpool.Pool
	turn chan struct{}            // holds a value while a call is under way
	kept atomic.Pointer[pgx.Conn] // has a slot, or leads to a transaction pooler and so holds no session

	mu    sync.Mutex // guards the following
	calls int        // under way or waiting
	timer *time.Timer
}

// newIdlePolicy sets the hooks of conf. The caller sets db to the pool that it makes of conf.
func newIdlePolicy(conf *pgxpool.Config) *idlePolicy {
	p := &idlePolicy{turn: make(chan struct{}, 1)}
	conf.PrepareConn = p.takeSlot
	conf.BeforeClose = func(conn *pgx.Conn) { p.kept.CompareAndSwap(conn, nil) }
	return p
}

// takeSlot implements pgxpool.Config.PrepareConn. Each session tries once.
func (p *idlePolicy) takeSlot(ctx context.Context, conn *pgx.Conn) (usable bool, err error) {
	notes := conn.PgConn().CustomData()
	if notes[triedKey] != nil || !p.kept.CompareAndSwap(nil, conn) {
		return true, nil
	}
	notes[triedKey] = true
	taken := pgpool.Shared(conn)
	if !taken {
		err = conn.QueryRow(ctx, idleSlotSQL, pgx.QueryExecModeExec, int32(lockDoor), idleSlots).Scan(&taken)
	}
	if !taken {
		p.kept.CompareAndSwap(conn, nil)
	}
	return err == nil, err
}

// crowded reports whether the next call has to open a session.
func (p *idlePolicy) crowded() bool { return p.kept.Load() == nil }

// hold comes before each use of the pool. The caller must call end, once it has released its session.
func (p *idlePolicy) hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
}

// begin is hold for a short call, which can share the session of the one before it. It returns the call's end.
func (p *idlePolicy) begin(ctx context.Context) (end func()) {
	p.hold()
	select {
	case p.turn <- struct{}{}:
		return func() {
			<-p.turn
			p.end()
		}
	case <-time.After(turnWait):
	case <-ctx.Done():
	}
	return p.end
}

func (p *idlePolicy) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calls--; p.calls > 0 {
		return
	}
	// A session that is still being opened has outlasted its caller. On a slow server it is the next call's only
	// chance.
	s := p.db.Stat()
	if s.ConstructingConns() == 0 && (s.IdleConns() > 1 || p.crowded()) {
		p.closeAll()
	}
	if p.timer == nil {
		p.timer = time.AfterFunc(idleTime, p.expire)
	}
	p.timer.Reset(idleTime)
}

func (p *idlePolicy) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.calls > 0: // the last of them sets the timer again
	case p.db.Stat().ConstructingConns() > 0:
		p.timer.Reset(idleTime)
	default:
		p.closeAll()
	}
}

// closeAll does not wait: sessions close in the background, and those in use when they are released.
func (p *idlePolicy) closeAll() {
	p.kept.Store(nil)
	p.db.Reset()
}
