// Package scripted gives tests real backends on a real event loop, whose servers answer by a script. A server lives in
// memory. It knows the protocol and the states of a transaction, and no other SQL.
package scripted

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/pgpool"
	"ringside/internal/rig"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// Loop is an event loop with the task of one client.
type Loop struct {
	Runner *task.Runner

	t        testing.TB
	task     task.Task
	co       *task.Coroutine // nil outside Do
	out      wire.Output
	sessions uint32
	running  sync.WaitGroup
}

// NewLoop starts a loop, which the end of the test stops.
func NewLoop(t testing.TB) *Loop {
	loop, err := evloop.New(evloop.Config{})
	rig.Must(t, err)
	l := &Loop{Runner: task.NewRunner(loop), t: t}
	l.task = task.New(l.Runner, l)
	l.running.Go(func() {
		if err := loop.Run(); err != nil {
			t.Error(err)
		}
	})
	l.Do(func() {}) // the loop runs, so Stop closes its connections
	t.Cleanup(l.Stop)
	return l
}

// Stop returns when the loop and all servers have ended.
func (l *Loop) Stop() {
	l.Runner.Submit(func() {
		l.Runner.Abandon()
		l.Runner.Stop()
	})
	l.running.Wait()
	l.Runner.Wait()
}

// Do runs fn as the client's task, and waits for it. fn must not call t.Fatal.
func (l *Loop) Do(fn func()) {
	l.t.Helper()
	done := make(chan struct{})
	l.Runner.Submit(func() {
		l.co = &task.Coroutine{}
		l.task.RunOn(l.co)
		l.co.Start(func() {
			fn()
			l.co = nil
			close(done)
		})
		l.Wake()
	})
	select {
	case <-done:
	case <-time.After(rig.Limit):
		l.t.Fatal("the task does not end")
	}
}

// Await returns when a condition holds, which it tests on the loop.
func (l *Loop) Await(what string, condition func() bool) {
	l.t.Helper()
	rig.Await(l.t, what, func() (holds bool) {
		l.Do(func() { holds = condition() })
		return holds
	})
}

// Wake resumes the function of Do.
func (l *Loop) Wake() {
	if l.co != nil {
		l.co.Resume()
	}
}

// Task returns the client's task.
func (l *Loop) Task() *task.Task { return &l.task }

// borrower is the loop's client as its backends know it.
type borrower struct{ *Loop }

func (b borrower) Output() *wire.Output { return &b.out }
func (borrower) Backlogged() bool       { return false }
func (borrower) Translates(string) bool { return false }
func (borrower) StatementVersion() int  { return 0 }
func (borrower) RevertStatements(int)   {}

// Session is a backend with its server.
type Session struct {
	*backend.Backend
	OnReceive func(wire.Message)    // as in backend.Listener; may be nil
	OnError   func(*pgconn.PgError) // may be nil

	server server
}

// Open returns an idle session that the loop's client has. It is called on the loop.
func (l *Loop) Open(shard string, script Script) *Session {
	near, far := net.Pipe()
	l.sessions++
	s := &Session{server: server{conn: far, script: script, status: wire.StatusIdle}}
	login := &pgpool.ClientSession{Conn: near, PID: l.sessions, Parameters: map[string]string{"client_encoding": "UTF8"}}
	s.Backend = backend.New(l.Runner, nil, shard, login, listener{s})
	s.Lend(borrower{l})
	l.running.Go(s.server.serve)
	return s
}

type listener struct{ s *Session }

func (l listener) Receive(m wire.Message) {
	if l.s.OnReceive != nil {
		l.s.OnReceive(m)
	}
}

func (l listener) Restate(pg *pgconn.PgError, _ bool) error {
	if l.s.OnError != nil {
		l.s.OnError(pg)
	}
	return pg
}

func (listener) Lost(bool) bool { return true }
func (listener) Closed()        {}
