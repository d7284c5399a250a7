package origin

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// work is what a caller does with a connection.
type work func(ctx context.Context, conn *pgx.Conn) error

// run calls do with a session, for as long as a load may take. ctx ends only the wait in the queue. The error is in the
// vocabulary of package shard, or that of ctx.
func (p *pool) run(ctx context.Context, c pgpool.Class, do work) error {
	session, err := p.sessions.Acquire(ctx, c)
	if err != nil {
		return p.acquireError(err, p.cfg.loadLimit())
	}
	return p.runOn(ctx, session, p.cfg.loadLimit(), do)
}

// runAdmin is run for an administrative operation, which may take AdminTimeout.
func (p *pool) runAdmin(ctx context.Context, do work) error {
	permit, err := p.sessions.Admit(ctx, pgpool.Control)
	if err != nil {
		return err
	}
	session, err := permit.Acquire(ctx, p.cfg.AdminTimeout)
	if err != nil {
		return p.acquireError(err, p.cfg.AdminTimeout)
	}
	return p.runOn(ctx, session, p.cfg.AdminTimeout, do)
}

func (p *pool) runOn(ctx context.Context, session *pgpool.Session, limit time.Duration, do work) error {
	c, err := p.checkOut(ctx, session, limit)
	if err != nil {
		return err
	}
	defer c.release()
	return p.failure(do(c.ctx, c.Conn()), limit)
}

// checkout is a session with the deadline of the operation that uses it.
type checkout struct {
	*pgpool.Session
	limit  time.Duration
	ctx    context.Context // not cancelled with the caller's
	cancel context.CancelFunc
}

// checkOut starts an operation that may take limit, including the time it took to connect. It checks that the database
// belongs to this cluster. On error it releases the session.
func (p *pool) checkOut(ctx context.Context, session *pgpool.Session, limit time.Duration) (checkout, error) {
	c := checkout{Session: session, limit: limit}
	c.ctx, c.cancel = context.WithDeadline(context.WithoutCancel(ctx), session.Started().Add(limit))
	if err := p.requireOwner(c.ctx, c.Conn()); err != nil {
		defer c.release()
		return checkout{}, p.failure(err, limit)
	}
	return c, nil
}

func (c checkout) release() {
	c.Release()
	c.cancel()
}

// acquireError treats the failure to open a session as the shard's. The errors of the queue pass as they are.
func (p *pool) acquireError(err error, limit time.Duration) error {
	if open, ok := errors.AsType[*pgpool.OpenError](err); ok {
		return p.failure(open.Err, limit)
	}
	return err
}

// failure reacts to the error of an operation that had the given limit, and translates it; nil stays nil. It must come
// before the release of the session, so that the next waiter is not given another dead one.
func (p *pool) failure(err error, limit time.Duration) error {
	if err == nil {
		return nil
	}
	p.conclude(err)
	err = translate(p.name, tookLonger(p.name, limit, err))
	if errors.Is(err, shard.ErrLocked) {
		p.locked.Add(1)
		p.sessions.NoteLockTimeout()
	}
	return p.explainSetUp(err)
}
