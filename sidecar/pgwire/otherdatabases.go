package pgwire

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sync/semaphore"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/login"
)

const (
	// departureWait is how long a client beyond MaxOtherClients waits for another to leave. An application that closes
	// a connection and opens the next is within its limit, but the sidecar may see the two events in either order.
	departureWait = 3 * time.Second
	// otherCancelWait bounds the cancellation of a statement whose client has left.
	otherCancelWait = 5 * time.Second
)

// errTooManyOthers refuses a client of another database for which MaxOtherClients or the budget of file descriptors has
// no room.
var errTooManyOthers = &login.Error{
	Code: sqlerr.NoSession, Message: "sorry, too many clients of other databases already",
	Hint: "Raise postgres.max_other_clients, and the sidecar's limit of open files with it.",
}

// otherDatabases relays the clients of the other databases on the home shard's server, such as postgres or a test
// database. Such a client has passed the port's own login, and gets a session of its role for itself. Any goroutine may
// use this type.
type otherDatabases struct {
	// cfg points to the server's configuration.
	cfg *Config
	// deps points to the server's components.
	deps *Deps

	// clients limits the relayed clients to MaxOtherClients. Each of them holds one permit.
	clients *semaphore.Weighted
	// mu guards cancels.
	mu sync.Mutex
	// cancels maps the cancel key of each relayed client to the function that cancels the statement in its session.
	cancels map[login.CancelKey]func(context.Context) error
}

// newOtherDatabases returns an otherDatabases that has no clients yet.
func newOtherDatabases(cfg *Config, deps *Deps) *otherDatabases {
	return &otherDatabases{
		cfg: cfg, deps: deps, clients: semaphore.NewWeighted(int64(cfg.MaxOtherClients)),
		cancels: map[login.CancelKey]func(context.Context) error{},
	}
}

// serve opens a session on the database that r asks for, and relays bytes between it and the client. It returns nil
// when either side has left or ctx has ended, and a refusal if there is no room or no session. At MaxOtherClients it
// first waits up to departureWait for another client to leave. The caller closes the client's connection.
func (o *otherDatabases) serve(ctx context.Context, r *login.Request) *login.Error {
	waiting, stop := context.WithTimeout(ctx, departureWait)
	defer stop()
	if o.clients.Acquire(waiting, 1) != nil {
		return errTooManyOthers
	}
	left := sync.OnceFunc(func() { o.clients.Release(1) })
	defer left()
	if files := o.deps.Descriptors; files != nil {
		if !files.Borrow(1) {
			return errTooManyOthers
		}
		defer files.Return(1)
	}
	home := o.deps.Topology.Current().Home()
	source, err := o.deps.Shards.Clients(home)
	if err != nil {
		return o.refusal(home, err)
	}
	user, _ := o.deps.User(r.User)
	password, _ := user.PasswordOnShards()
	opening, stop := context.WithTimeout(ctx, loginTimeout)
	defer stop()
	session, err := source.OpenOther(opening, r.User, password, r.Database, r.Settings)
	if err != nil {
		return o.refusal(home, err)
	}
	defer session.Conn.Close()

	// A server's process ids are below those of the engines' clients, so the client can be told the true one.
	secret := make([]byte, 4)
	// rand.Read never fails.
	_, _ = rand.Read(secret)
	key := login.CancelKey{PID: session.PID, Secret: binary.BigEndian.Uint32(secret)}
	defer o.register(key, session.Cancel)()
	var greeting []byte
	for _, name := range slices.Sorted(maps.Keys(session.Parameters)) {
		greeting = wire.AppendMessage(greeting, &pgproto3.ParameterStatus{Name: name, Value: session.Parameters[name]})
	}
	greeting = wire.AppendMessage(greeting, &pgproto3.BackendKeyData{ProcessID: key.PID, SecretKey: secret})
	greeting = wire.AppendMessage(greeting, &pgproto3.ReadyForQuery{TxStatus: wire.StatusIdle})
	if ended := splice(ctx, r.Conn, session.Conn, greeting, left); !ended {
		// A server does not notice a closed connection while it runs a statement.
		cancelling, stop := context.WithTimeout(context.WithoutCancel(ctx), otherCancelWait)
		defer stop()
		// If the cancellation fails, the session ends after its statement.
		_ = session.Cancel(cancelling)
	}
	return nil
}

// refusal turns err, the failure to open a session on the server of the shard home, into the error for the client. It
// passes on what the server has said, if the server was reached.
func (o *otherDatabases) refusal(home string, err error) *login.Error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return &login.Error{
			Code:    sqlerr.ConnectionFailure,
			Message: fmt.Sprintf("the server of shard %s cannot be reached: %s", home, shard.Cause(err)),
		}
	}
	refusal := &login.Error{Code: pg.Code, Message: pg.Message, Hint: pg.Hint}
	if pg.Code == codeUnknownDatabase {
		refusal.Hint = fmt.Sprintf("This port serves the database %q, and the others on the server of shard %s.",
			o.cfg.Database, home)
	}
	return refusal
}

// register has cancel called for each CancelRequest with key, until forget is called.
func (o *otherDatabases) register(key login.CancelKey, cancel func(context.Context) error) (forget func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cancels[key] = cancel
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.cancels, key)
	}
}

// cancel passes a CancelRequest on to the session of the relayed client that has key, and waits at most loginTimeout
// for the server to take it. It reports false if no relayed client has that key.
func (o *otherDatabases) cancel(ctx context.Context, key login.CancelKey) bool {
	o.mu.Lock()
	cancel := o.cancels[key]
	o.mu.Unlock()
	if cancel == nil {
		return false
	}
	ctx, stop := context.WithTimeout(ctx, loginTimeout)
	defer stop()
	// The error is dropped, since a CancelRequest is never answered.
	_ = cancel(ctx)
	return true
}

// splice sends greeting to the client, and then copies bytes in both directions until one side or ctx ends. It calls
// left when the client sends no more. ended is true if the server has closed the session.
func splice(ctx context.Context, client, server net.Conn, greeting []byte, left func()) (ended bool) {
	// Setting a deadline fails only on a closed connection, which ends the copying too.
	endIn := func(wait time.Duration) {
		_ = server.SetDeadline(time.Now().Add(wait))
		_ = client.SetWriteDeadline(time.Now().Add(eofGrace))
	}
	defer context.AfterFunc(ctx, func() { endIn(0) })()
	var requests sync.WaitGroup
	requests.Go(func() {
		// However the copying ends, the server gets no more input.
		_, _ = io.Copy(server, client)
		left()
		if half, ok := server.(interface{ CloseWrite() error }); ok {
			// If CloseWrite fails, the deadline ends the session.
			_ = half.CloseWrite()
		}
		if ctx.Err() == nil {
			endIn(eofGrace)
		}
	})
	defer requests.Wait()
	defer func() {
		_ = server.SetDeadline(time.Now())
		_ = client.SetReadDeadline(time.Now())
	}()

	in := bufio.NewReader(server)
	out := bufio.NewWriter(client)
	defer out.Flush()
	// out keeps its first error, which the next Flush returns.
	_, _ = out.Write(greeting)
	for {
		if in.Buffered() < wire.HeaderSize && out.Flush() != nil {
			return false
		}
		header, err := in.Peek(wire.HeaderSize)
		if err != nil {
			if ctx.Err() != nil {
				_, _ = out.Write(wire.AppendReport(nil, sqlerr.SeverityFatal, errShutdown))
			}
			return err == io.EOF
		}
		if _, err := io.CopyN(out, in, int64(max(wire.Size(header), wire.HeaderSize))); err != nil {
			return false
		}
	}
}
