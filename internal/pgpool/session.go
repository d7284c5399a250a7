package pgpool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// CleanupTimeout is a little more than pgx spends on closing a connection that broke during a statement.
	CleanupTimeout = 16 * time.Second

	closeTimeout  = 500 * time.Millisecond
	abandonedPoll = 20 * time.Millisecond
)

// Acquire waits for a session, which the caller must release. It is Admit followed by Permit.Acquire, and returns their
// errors.
func (p *Pool) Acquire(ctx context.Context, c Class) (*Session, error) {
	permit, err := p.Admit(ctx, c)
	if err != nil {
		return nil, err
	}
	return permit.Acquire(ctx, p.cfg.AcquireTimeout)
}

// Permit is the right to one session. It is for one goroutine, and must not be copied once it is in use.
type Permit struct {
	pool    *Pool
	class   Class
	arrived time.Time
	spent   bool
}

// Admit waits for a permit, on which the caller must call Acquire or Release. The error is shard.ErrOverloaded, the one
// given to Refuse, or that of ctx.
func (p *Pool) Admit(ctx context.Context, c Class) (Permit, error) {
	arrived := time.Now()
	if c != Background {
		p.rest.used(arrived)
	}
	if err := p.admission.enter(ctx, c); err != nil {
		return Permit{spent: true}, err
	}
	return Permit{pool: p, class: c, arrived: arrived}, nil
}

// Release returns a permit that was not used. After Acquire or Release it does nothing, so it can be deferred.
func (m *Permit) Release() {
	if !m.spent {
		m.spent = true
		m.pool.admission.leave()
	}
}

// Acquire exchanges the permit for a session, opening one if none is idle. On error the caller holds nothing.
//
// If the server has no free slot, the caller goes back to the head of the queue and tries again, for as long as its
// Class may wait. timeout bounds each attempt and each such wait; ctx ends only the waits. The errors are *OpenError
// and those of Admit.
func (m *Permit) Acquire(ctx context.Context, timeout time.Duration) (*Session, error) {
	if m.spent {
		return nil, errPermitSpent
	}
	m.spent = true
	for {
		s, err := m.attempt(ctx, timeout)
		if err == nil || !IsNoSlot(err) {
			return s, err
		}
		if err := m.requeue(ctx, timeout); err != nil {
			return nil, err
		}
	}
}

// attempt tries once to get a session. On error the permit has been returned.
func (m *Permit) attempt(ctx context.Context, timeout time.Duration) (*Session, error) {
	p, started := m.pool, time.Now()
	deadline := started.Add(timeout)
	if m.class.servesClients() {
		if sooner := p.admission.openDeadline(ctx, m.arrived); sooner.Before(deadline) {
			deadline = sooner
		}
	}
	// The connection will outlive this caller, so it takes neither the cancellation nor the values of ctx.
	opening, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	conn, err := p.take(opening, m.class)
	switch {
	case err == nil:
		return &Session{pool: p, conn: conn, started: started}, nil
	case IsNoSlot(err):
		return nil, err
	case IsTimeout(err) && opening.Err() != nil && time.Since(started) < timeout:
		p.cfg.WakeMonitor() // the request is shed, but the server may be down
		return nil, p.ShedLate(1)
	}
	return nil, &OpenError{Err: err}
}

// requeue waits for another permit. The timeout matters for Control work, which QueueWait does not bound.
func (m *Permit) requeue(ctx context.Context, timeout time.Duration) error {
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := m.pool.admission.reenter(waiting, m.class, m.arrived)
	if err != nil && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("shard %s: %w", m.pool.cfg.Name, errNoSlot)
	}
	return err
}

// take gets a connection for the holder of a permit. On error it returns the permit.
func (p *Pool) take(ctx context.Context, c Class) (*pgxpool.Conn, error) {
	conn, err := p.db.Acquire(ctx)
	switch {
	case err == nil:
		return conn, nil
	case IsTimeout(err) && ctx.Err() != nil:
		go p.leaveAfterOpening()
	case IsNoSlot(err):
		p.lowerCeiling()
		p.admission.withdraw(c)
	default:
		p.admission.leave()
	}
	return nil, err
}

// leaveAfterOpening returns the permit of a caller that gave up on a connection which pgxpool goes on opening. That
// connection counts against the limit until none is being opened, or until its attempt must have ended.
func (p *Pool) leaveAfterOpening() {
	for end := time.Now().Add(p.ConnectTimeout()); p.db.Stat().ConstructingConns() > 0 && time.Now().Before(end); {
		time.Sleep(abandonedPoll)
	}
	p.admission.leave()
}

// Session is a connection that has a slot. It is for one goroutine, which may hold it for as long as it likes.
type Session struct {
	pool    *Pool
	conn    *pgxpool.Conn // nil after Release
	started time.Time
}

// Conn returns the connection, which is valid until Release. The caller must not release the session-level advisory
// locks, as DISCARD ALL does: one of them is the slot.
func (s *Session) Conn() *pgx.Conn { return s.conn.Conn() }

// Started returns when the attempt that got this session began, so that a caller can count the time to connect against
// its own limit.
func (s *Session) Started() time.Time { return s.started }

// Release returns the session and its permit. A session that is closed or still in a transaction is not used again.
// Further calls do nothing.
func (s *Session) Release() {
	conn := s.conn
	if conn == nil {
		return
	}
	s.conn = nil
	s.pool.putBack(conn, true)
}

// putBack returns conn to pgxpool. If it was held under a permit, that is returned once the session is idle or gone: a
// broken connection counts until pgx has cleaned it up.
func (p *Pool) putBack(conn *pgxpool.Conn, hasPermit bool) {
	omitPrelude(conn.Conn(), false)
	p.rest.released(time.Now())
	if p.TakesTurns() {
		p.rest.linger.Reset(poolLinger)
	}
	if !conn.Conn().IsClosed() && (p.limiter.takeSurplus() || p.slots.unwanted(conn.Conn())) {
		discard(conn)
	}
	if conn.Conn().IsClosed() {
		cleaned := conn.Conn().PgConn().CleanupDone()
		p.closing.begin() // before the release, for which Close waits first
		conn.Release()
		select {
		case <-cleaned:
			p.closing.end()
		default:
			go p.awaitCleanup(cleaned, hasPermit)
			return
		}
	} else {
		conn.Release()
	}
	if hasPermit {
		p.admission.leave()
	}
}

func (p *Pool) awaitCleanup(cleaned <-chan struct{}, hasPermit bool) {
	defer p.closing.end()
	timer := time.NewTimer(CleanupTimeout)
	defer timer.Stop()
	select {
	case <-cleaned:
	case <-timer.C:
	}
	if hasPermit {
		p.admission.leave()
	}
}

// discard closes a connection that is about to be released, so that pgxpool does not keep it.
func discard(c *pgxpool.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = c.Conn().Close(ctx) // it is thrown away in any case
}
