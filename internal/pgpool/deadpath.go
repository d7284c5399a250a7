package pgpool

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/dial"
)

// This file deals with connections that die while the server and the sidecar both live: a firewall has forgotten them,
// or the server has got another address. New connections work, so the server never counts as down.

// lingerLimit is how long the server may take to notice that a client session was closed.
const lingerLimit = 2 * time.Second

// endLingeringSQL ends the sessions with the processes $1 and the marks $2 that wait for their client.
var endLingeringSQL = fmt.Sprintf(`select pg_terminate_backend(a.pid)
from pg_catalog.pg_stat_activity a join pg_catalog.pg_roles r on r.oid = a.usesysid
where a.pid::text = any($1::text[]) and a.wait_event_type = 'Client' and %s
	and a.pid in (select pid from %s and classid = %d and objid::int = any($2::int[]))`, MayReapSQL, ownLocksSQL, LockOwner)

// Lost takes the error with which a probe has lost conn. If the network is at fault, the other sessions are as dead, so
// Lost keeps them from being used again. A server that is only slow keeps them, since new ones would slow it further.
func (m *Monitor) Lost(conn *pgx.Conn, err error) {
	socket := socketOf(conn) // after a timeout, pgx leaves it open until the server closes it
	if !dial.Retransmitting(socket) && !errors.Is(err, syscall.ECONNRESET) {
		return
	}
	_ = socket.Close() // or it would count against the pool's limit for CleanupTimeout
	m.pool.clients.generation.Add(1)
	m.pool.Reset()
}

// NoteClosed says that Conn is closed or being closed. If the server does not notice, a probe ends the session and so
// frees its slot. Any goroutine.
func (s *ClientSession) NoteClosed() { s.closedAt.CompareAndSwap(nil, new(time.Now())) }

// lingering returns the sessions that were closed a while ago, and that no audit has found to be gone.
func (c *Clients) lingering() (sessions []*ClientSession) {
	for _, s := range c.registered() {
		if at := s.closedAt.Load(); at != nil && time.Since(*at) >= lingerLimit {
			sessions = append(sessions, s)
		}
	}
	return sessions
}

// endLingering ends those sessions. The server would keep one whose reply is unacknowledged for a quarter of an hour.
func (c *Clients) endLingering(ctx context.Context, conn *pgx.Conn) error {
	var processes []string
	var marks []int
	for _, s := range c.lingering() {
		processes = append(processes, s.process)
		marks = append(marks, s.Owner)
	}
	if len(marks) == 0 {
		return nil
	}
	_, err := conn.Exec(ctx, endLingeringSQL, processes, marks)
	return err
}
