package pgpool

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// probeRounds is how often two connections must each find their own server process twice in a row.
	probeRounds = 4
	// probeTimeout bounds the use of the second connection, which waits while a session pooler has no session left.
	probeTimeout = 2 * time.Second

	codeProtocolViolation = "08P01" // PgBouncer's code for every error of its own
)

// ErrPooler means that a connection needs a server session to itself, and its DSN leads to a pooler that gives none.
var ErrPooler = errors.New("the dsn leads to a connection pooler, and this needs a session of its own: " +
	"set the shard's direct_dsn to the PostgreSQL server itself")

// NeedsDirectDSN reports whether connecting has failed with ErrPooler, or because a pooler takes no replication
// connections. ErrPooler says the cause and the cure of both.
func NeedsDirectDSN(err error) bool {
	return errors.Is(err, ErrPooler) || poolerSays(err, "unsupported startup parameter: replication")
}

func poolerSays(err error, text string) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == codeProtocolViolation && strings.Contains(pg.Message, text)
}

// sharing says how a proxy maps its clients to the server's sessions.
type sharing uint8

const (
	unknownSharing sharing = iota
	ownSession             // one to one, as a session pooler does, or a proxy that only routes
	sharedSession          // for one transaction at a time
)

// sharingProbe finds out how the proxy of one DSN shares sessions. A made-up process id shows only that there is a
// proxy. So two connections take turns in asking for their server process, which leaves nothing behind in it. A
// transaction pooler that reuses the last idle process gives both the same one, and any other policy gives one
// connection different ones.
type sharingProbe struct {
	second *pgconn.Config

	mu    sync.Mutex
	found sharing
	// until is closed with the connection that was probed. The proxy may have been restarted in another mode then.
	until <-chan struct{}
}

// of returns how conn is shared. It returns an error with unknownSharing, and conn may be closed then.
func (p *sharingProbe) of(ctx context.Context, conn *pgconn.PgConn) (sharing, error) {
	p.mu.Lock()
	found, until := p.found, p.until
	p.mu.Unlock()
	select {
	case <-until:
	default:
		if found != unknownSharing {
			return found, nil
		}
	}
	found, err := p.probe(ctx, conn)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.found, p.until = found, conn.CleanupDone()
	return found, err
}

func (p *sharingProbe) probe(ctx context.Context, first *pgconn.PgConn) (sharing, error) {
	if found, err := keepsProcess(ctx, first); found != ownSession {
		return found, err
	}
	brief, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	second, err := pgconn.ConnectConfig(brief, p.second)
	if err != nil {
		return unknownSharing, err
	}
	defer func() { _ = second.Close(ctx) }() // it has only read
	if linkOf(second).pid == linkOf(first).pid {
		return sharedSession, nil
	}
	for range probeRounds {
		if found, err := keepsProcess(brief, second); found != ownSession {
			return found, err
		}
		if found, err := keepsProcess(ctx, first); found != ownSession {
			return found, err
		}
	}
	return ownSession, nil
}

// keepsProcess returns ownSession if two transactions in a row run in the process that answered conn's first one.
func keepsProcess(ctx context.Context, conn *pgconn.PgConn) (sharing, error) {
	for range 2 {
		said, err := sayHello(ctx, conn)
		if err != nil {
			return unknownSharing, err
		}
		if said.pid != linkOf(conn).pid {
			return sharedSession, nil
		}
	}
	return ownSession, nil
}
