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
	// departureWait is how long a client waits for another to leave. An application that closes a connection and opens
	// the next is within its limit, but the sidecar may see the two in either order.
	departureWait = 3 * time.Second
	// otherCancelWait bounds the cancellation of a statement whose client has left.
	otherCancelWait = 5 * time.Second
)

var errTooManyOthers = &login.Error{
	Code: sqlerr.NoSession, Message: "sorry, too many clients of other databases already",
	Hint: "Raise postgres.max_other_clients, and the sidecar's limit of open files with it.",
}

// otherDatabases relays the clients of the home server's other databases, such as postgres or a test database. Such a
// client has passed the port's own login, and gets a session of its role for itself. Any goroutine may use it.
type otherDatabases struct {
	cfg  *Config
	deps *Deps

	clients *semaphore.Weighted
	mu      sync.Mutex
	cancels map[login.CancelKey]func(context.Context) error
}

func newOtherDatabases(cfg *Config, deps *Deps) *otherDatabases {
	return &otherDatabases{
		cfg: cfg, deps: deps, clients: semaphore.NewWeighted(int64(cfg.MaxOtherClients)),
		cancels: map[login.CancelKey]func(context.Context) error{},
	}
}

// serve returns when the client has left or ctx has ended, or with a refusal. The caller closes the connection.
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
	_, _ = rand.Read(secret) // never fails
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
		_ = session.Cancel(cancelling) // if it fails, the session ends after its statement
	}
	return nil
}

// refusal passes on what the server has said to a login.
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

// cancel serves a CancelRequest, and reports false if that is for none of these clients.
func (o *otherDatabases) cancel(ctx context.Context, key login.CancelKey) bool {
	o.mu.Lock()
	cancel := o.cancels[key]
	o.mu.Unlock()
	if cancel == nil {
		return false
	}
	ctx, stop := context.WithTimeout(ctx, loginTimeout)
	defer stop()
	_ = cancel(ctx) // a CancelRequest is never answered
	return true
}

// splice greets the client, and then copies bytes in both directions until one side or ctx ends. It calls left when the
// client sends no more, and reports whether the server has ended the session.
func splice(ctx context.Context, client, server net.Conn, greeting []byte, left func()) (ended bool) {
	// Setting a deadline fails only on a closed connection, which ends the copying too.
	endIn := func(wait time.Duration) {
		_ = server.SetDeadline(time.Now().Add(wait))
		_ = client.SetWriteDeadline(time.Now().Add(eofGrace))
	}
	defer context.AfterFunc(ctx, func() { endIn(0) })()
	var requests sync.WaitGroup
	requests.Go(func() {
		_, _ = io.Copy(server, client) // however this ends, the server gets no more
		left()
		if half, ok := server.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite() // if it fails, the deadline ends the session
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
	_, _ = out.Write(greeting) // out keeps its first error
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
