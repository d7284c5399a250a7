package origin

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/puddle/v2"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// A set-up error is one that lasts until an operator changes the shard's database, its role or its DSN. The pool keeps
// the last one for PoolStats.SetupError.

// noteInstall records how Install has ended. An error that may pass says nothing about the set-up, and changes nothing.
func (p *pool) noteInstall(err error) {
	if err != nil && mayPass(err) {
		return
	}
	p.state.Lock()
	defer p.state.Unlock()
	p.state.installError = ""
	if err != nil {
		p.state.installError = err.Error()
	}
	p.tellClients()
}

// tellClients gives SQL clients the set-up error for which polls fail. They get no session without a poll, and would
// otherwise wait for all of query_wait. The caller holds p.state.
func (p *pool) tellClients() {
	cause := p.state.installError
	if p.state.misconfigured {
		cause = p.state.lastError
	}
	var obstacle error
	if cause != "" && p.state.lastError != "" {
		obstacle = p.setUpFailure(cause)
	}
	p.sessions.Clients().SetObstacle(obstacle)
}

// explainSetUp adds the error of Install to one that only says that the shard is not set up.
func (p *pool) explainSetUp(err error) error {
	if !errors.Is(err, errNotSetUp) {
		return err
	}
	p.state.Lock()
	defer p.state.Unlock()
	if p.state.installError == "" {
		return err
	}
	return p.setUpFailure(p.state.installError)
}

func (p *pool) setUpFailure(cause string) error {
	return &shard.DownError{Shard: p.name, Err: setUpError(strings.TrimPrefix(cause, "shard "+p.name+": "))}
}

// setUpError is errNotSetUp with its cause.
type setUpError string

func (e setUpError) Error() string { return "its set-up fails, see `ringside doctor`: " + string(e) }

func (setUpError) Unwrap() error { return errNotSetUp }

// mayPass reports whether an error comes of the network, of the server's load or state, or of the sidecar's own end.
func mayPass(err error) bool {
	if c := code(err); c != "" {
		// Connection, rollback, resources, operator intervention.
		return inClass(c, "08", "40", "53", "57") || c == codeLockNotAvailable || c == codeReadOnly
	}
	_, network := errors.AsType[net.Error](err)
	is := func(target error) bool { return errors.Is(err, target) }
	return network || pgpool.IsTimeout(err) || slices.ContainsFunc([]error{
		shard.ErrLocked, shard.ErrOverloaded, errReadOnly, errRemoved, errShutDown, context.Canceled,
		io.EOF, io.ErrUnexpectedEOF, pgconn.ErrConnClosed, pgconn.ErrReadOnlyConnection, puddle.ErrClosedPool,
	}, is)
}

// isMisconfigured reports whether an error of the poller is a set-up error.
func isMisconfigured(err error) bool {
	_, swapped := errors.AsType[*WrongShardError](err)
	// Authorization, no such database, a missing right or object.
	return swapped || isForeign(err) || inClass(code(err), "28", "3D", "42") || pgpool.IsWithheld(err)
}

// inClass reports whether an SQLSTATE is of one of these classes.
func inClass(code string, classes ...string) bool {
	return slices.ContainsFunc(classes, func(class string) bool { return strings.HasPrefix(code, class) })
}
