package pgpool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// ErrInconclusive means that a trial has shown nothing, because the server is down, restarting or full.
var ErrInconclusive = errors.New("the server cannot be tried at present")

// Trial is the outcome of a login as the SQL port makes it, and of one statement in that session.
type Trial struct {
	Login     error
	Statement error // nil if the login has failed
}

// Identify returns a text that is the same for all sessions of one database, until its server restarts.
func Identify(ctx context.Context, conn *pgx.Conn) (server string, err error) {
	err = conn.QueryRow(ctx, "select "+ServerSQL, pgx.QueryExecModeExec).Scan(&server)
	return server, err
}

// TryClient logs in by dsn as the SQL port does, outside of any budget, runs sql unless it is empty, and logs out.
// server is what Identify has returned for the shard.
func TryClient(ctx context.Context, dsn, server string, connectTimeout time.Duration, login Login, sql string) Trial {
	d := clientDialer{dsn: dsn, server: server, connectTimeout: connectTimeout, inOptions: new(atomic.Bool)}
	return d.try(ctx, login, sql)
}

func (d clientDialer) try(ctx context.Context, login Login, sql string) (t Trial) {
	conn, err := d.connectAlike(ctx, login)
	if err != nil {
		return Trial{Login: err}
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	if sql != "" {
		t.Statement = conn.PgConn().Exec(ctx, NoSlotYet+" "+sql).Close()
	}
	return t
}

// Try is TryClient within the budget: like that of CheckLogin, the session keeps its connect permit until it has ended.
// Trial.Login is ErrInconclusive unless the login would fail until an operator acts. ctx should allow for two connect
// timeouts.
func (c *Clients) Try(ctx context.Context, login Login, sql string) Trial {
	if err := c.checkBudget(); err != nil {
		return Trial{Login: err}
	}
	first := c.tryOnce(ctx, login, sql)
	switch err := first.Login; {
	case err == nil, errors.Is(err, ErrInconclusive), IsLoginRefusal(err), errors.Is(err, ErrPooler):
		return first
	}
	// A lost connection or a restart fails one login. It does not fail two that the pool's own statements precede.
	return c.tryOnce(ctx, login, sql)
}

func (c *Clients) tryOnce(ctx context.Context, login Login, sql string) Trial {
	d := c.dialer()
	var err error
	if d.server, err = c.identify(ctx); err != nil { // the probes ask only while there are clients
		return Trial{Login: ErrInconclusive}
	}
	t := d.try(ctx, login, sql)
	if t.Login != nil && c.mayPass(ctx, login.User, t.Login) {
		return Trial{Login: ErrInconclusive}
	}
	return t
}

// mayPass reports whether the cause of a failed login may end by itself.
func (c *Clients) mayPass(ctx context.Context, user string, err error) bool {
	switch {
	case ctx.Err() != nil:
		return true
	case IsNoSlot(err):
		return !c.explainRefusal(ctx, user, err).Barred // by a connection limit of 0
	case pgcatalog.SQLState(err) != "":
		return !pgcatalog.LoginRecurs(err)
	}
	return false
}

// identify returns what Identify does for the pool's own sessions.
func (c *Clients) identify(ctx context.Context) (string, error) {
	if err := c.pool.Refusal(); err != nil {
		return "", err
	}
	session, err := c.pool.Acquire(ctx, Control)
	if err != nil {
		return "", err
	}
	defer session.Release()
	return Identify(ctx, session.Conn())
}
