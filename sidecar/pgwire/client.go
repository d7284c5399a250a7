package pgwire

import (
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
)

const (
	// linger is how long a disconnected client has to read its last messages and close its end.
	linger = 5 * time.Second
	// eofGrace is how long the statements of a client that has closed its connection may go on.
	eofGrace = time.Second
	// skipGrace is how long a client may pause while it sends the rest of a refused message, before its connection is
	// closed.
	skipGrace = time.Second
	// maxNotifications bounds the bytes of the notifications that wait for a client to read, or to end its transaction.
	maxNotifications = 8 << 20
)

// client is one connection of an application, and what the application keeps between requests. It implements
// evloop.Handler and txn.Frontend. An idle client has no buffer, and no worker (the coroutine that answers its
// messages).
type client struct {
	// Client has the client's settings, its transaction and its sessions.
	*txn.Client
	// engine is the event loop that serves the client from its login until it leaves.
	engine *engine
	// conn is the network connection to the application.
	conn *evloop.Conn
	// onRemoved is called once, when the client has left and its sessions are released. It frees the client's place
	// among MaxClients.
	onRemoved func()
	// secret is the secret key of BackendKeyData. A CancelRequest must have it, together with the client's ID.
	secret uint32
	// tls is true if the connection is encrypted.
	tls bool

	// reportedParameters has the value of each parameter, by name, as ParameterStatus last reported it to the client.
	// The map may be shared with other clients, so it must not be changed.
	reportedParameters map[string]string
	// statements are the statements that the client has prepared with Parse.
	statements statements
	// portals are the portals that the client has bound in its present transaction.
	portals portals
	// restore skips the statements of a pg_dump script that would overwrite ringside's own objects in the database, and
	// answers them as successful. It is nil until the client begins to load a dump.
	restore *restoreFilter
	// notifications has the NotificationResponse messages that wait until the client's request is answered, its
	// transaction ends, or it reads its output.
	notifications []byte
	// worker is the coroutine that is serving the client's messages. It is nil while the client is idle.
	worker *worker

	// timer disconnects the client when it has idled too long. After EOF it limits how long the client's last
	// statements may run instead, and after a message that was refused as too large, how long the client may pause in
	// sending the rest. It is nil until it is first needed.
	timer *evloop.Timer
	// ownLimitError is the error to disconnect with when the running idle timer fires, if the limit is one of the
	// client's own settings, such as idle_session_timeout. It is nil if the limit is Config.IdleTransaction.
	ownLimitError *pgconn.PgError
	// connected is when the event loop took the client over, after its login.
	connected time.Time
	// requested is when the sidecar began to handle the client's latest request: a Query, or extended messages up to
	// Sync.
	requested time.Time

	// bytesToSkip is how many bytes are still to arrive of a message that was refused as too large. They are discarded,
	// and then the connection is closed.
	bytesToSkip int
	// idleTimerRuns is true while timer is measuring an idle limit.
	idleTimerRuns bool
	// eof is true once the client has closed its sending side, so that no more input will come.
	eof bool
	// connClosed is true once the event loop has reported, by OnClose, that the connection is closed.
	connClosed bool
}

// gone reports whether the client has been disconnected, so that it gets no more answers.
func (c *client) gone() bool { return c.Task().Gone }

// Wake resumes the client's worker, the coroutine that answers its messages, so that it acts on whatever has changed,
// and returns when the worker waits or is done. An idle client is given a worker first. A worker that is done is kept
// for other clients, and the client is then removed if its connection is closed.
func (c *client) Wake() {
	e := c.engine
	if e.runner.Abandoned() || c.worker == nil && e.clients[c.ID] != c {
		return
	}
	w := c.ensureWorker()
	if w.co.Resume(); !w.idle {
		return
	}
	c.worker = nil
	c.Employ(nil, nil)
	w.reset()
	if !e.workers.Put(w) {
		w.co.Stop()
	}
	if c.connClosed {
		e.remove(c)
	}
}

// ensureWorker returns the client's worker, the coroutine that answers its messages. A client that has none is given a
// spare or a new one.
func (c *client) ensureWorker() *worker {
	if c.worker == nil {
		if c.worker = c.engine.workers.Take(); c.worker == nil {
			c.worker = newWorker(c.engine)
		}
		c.worker.assign(c)
	}
	return c.worker
}

// OnOpen does nothing, since engine.adopt wakes a new client. It implements evloop.Handler.
func (c *client) OnOpen(*evloop.Conn) {}

// OnData appends the bytes that have arrived to the client's input, stops the idle timer, and wakes the worker, the
// coroutine that answers the messages. It always consumes all of in, and pauses the socket if more than maxUnread bytes
// wait for a busy worker. The bytes of a disconnected client are discarded.
func (c *client) OnData(_ *evloop.Conn, in []byte) int {
	if c.engine.runner.Abandoned() {
		return len(in)
	}
	if c.gone() {
		if c.bytesToSkip > 0 {
			c.bytesToSkip -= len(in)
			c.closeAfterMessage()
		}
		return len(in)
	}
	c.engine.counts.Received += uint64(len(in))
	c.stopTimer()
	w := c.ensureWorker()
	w.in.buf = append(w.in.buf, in...)
	if c.Wake(); c.worker != nil && !w.in.awaited && len(w.in.unread()) > maxUnread {
		c.conn.PauseRead()
	}
	return len(in)
}

// OnDrain resumes the reading from the client's sessions and the handling of its messages, which have paused while the
// client did not read, and stops the idle timer. The event loop calls it when the unsent output has become small again.
func (c *client) OnDrain(*evloop.Conn) {
	c.stopTimer()
	for _, s := range c.Held() {
		s.ResumeRead()
	}
	c.Wake()
}

// OnEOF notes that the client will send no more, and disconnects it once the statements that have arrived are finished,
// or after eofGrace. A server runs such statements too.
func (c *client) OnEOF(*evloop.Conn) {
	c.stopTimer()
	if c.eof = true; c.gone() {
		c.closeAfterMessage()
		return
	}
	c.timer = c.engine.runner.AfterFunc(eofGrace, func() { c.Disconnect(nil) })
	c.Wake()
}

// OnClose ends the client's work, so that its sessions are released and the sidecar forgets it. The event loop calls it
// last, when the connection is closed.
func (c *client) OnClose(*evloop.Conn, error) {
	c.connClosed = true
	c.Disconnect(nil)
	c.Wake()
}

// Disconnect ends the connection, with reason as its last message, unless that is nil or the client has only a part of
// another message. It aborts the statements under way by closing their sessions, but a commit, a rollback or another
// step that must not be interrupted (Task.Shield) runs to its end.
func (c *client) Disconnect(reason *pgconn.PgError) {
	if c.gone() {
		return
	}
	c.Task().Gone = true
	for _, s := range c.Held() {
		if s.MidMessage() {
			reason = nil
		}
		if s.Busy() && c.worker != nil && !c.Task().Shielded() {
			s.Close()
		}
	}
	if reason != nil {
		c.conn.Write(wire.AppendReport(nil, sqlerr.SeverityFatal, reason))
	}
	c.closeAfterMessage()
	c.Wake()
}

// refuseMessage logs a warning and disconnects the client with reason, because a message is too large. rest is how many
// bytes of that message are still to arrive.
func (c *client) refuseMessage(rest int, reason *pgconn.PgError) {
	if !c.gone() {
		c.engine.deps.Log.Warn("a SQL client is disconnected for a large message",
			"user", c.User, "reason", reason.Message)
		c.bytesToSkip = rest
		c.Disconnect(reason)
	}
}

// closeAfterMessage closes the connection when its output is sent, for which it allows the time linger. If the client
// is still sending a refused message, the close first waits for the end of that message, or for a pause of skipGrace.
// Otherwise libpq would report only that the connection is closed, and not the error that it has been sent.
func (c *client) closeAfterMessage() {
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.bytesToSkip <= 0 || c.eof || c.connClosed {
		c.bytesToSkip = 0
		c.conn.CloseAfterFlush(linger)
		return
	}
	c.conn.ResumeRead()
	c.timer = c.engine.runner.AfterFunc(skipGrace, func() { c.conn.CloseAfterFlush(linger) })
}

// Backlogged reports whether the connection's output buffer is full, because the client does not read. If so, it also
// starts the timer that disconnects a client which keeps a session waiting for Config.IdleTransaction.
func (c *client) Backlogged() bool {
	full := c.conn.Full()
	if full {
		c.limitIdleness()
	}
	return full
}

// AwaitRoom waits until the connection's output buffer is not full. It fails if the client's request is cancelled or
// the client leaves.
func (c *client) AwaitRoom() error {
	for c.Backlogged() {
		if err := c.Task().Interrupted(); err != nil {
			return err
		}
		c.Task().Suspend()
	}
	return nil
}

// Output returns the buffer for the answers to the client. It may be called only while the client's messages are being
// served, since an idle client has no buffer.
func (c *client) Output() *wire.Output { return &c.worker.Out }

// StatementVersion returns a number that identifies the present state of the client's prepared statements, for
// RevertStatements.
func (c *client) StatementVersion() int { return c.statements.version() }

// RevertStatements undoes the changes of the client's prepared statements since StatementVersion returned version. A
// session calls it after an error, since the server skips the messages that follow.
func (c *client) RevertStatements(version int) { c.statements.revert(version) }

// CommitsInTwoPhases notes in the statistics of the last statement that its transaction has attempted a two-phase
// commit.
func (c *client) CommitsInTwoPhases() { c.worker.record.twoPhases() }

// TransactionEnded forgets the client's portals. It is called when the transaction has ended, or has been rolled back
// for a retry.
func (c *client) TransactionEnded() { c.portals = portals{} }

// limitIdleness starts the timer of Config.IdleTransaction, if the client's transaction has a session. That limits how
// long the client may keep the session waiting, by not sending or by not reading.
func (c *client) limitIdleness() {
	if c.Session() != nil {
		c.startTimer(c.engine.cfg.IdleTransaction, nil)
	}
}

// limitIdlenessAfterReady starts the idle timer after ReadyForQuery, from which point a server measures the client's
// own idle timeouts. The timer runs for the client's own timeout, or for Config.IdleTransaction if the transaction has
// a session and that limit is shorter. If neither applies, no timer starts.
func (c *client) limitIdlenessAfterReady() {
	own, reason := c.IdleLimit()
	if sidecars := c.engine.cfg.IdleTransaction; own > 0 && (c.Session() == nil || sidecars == 0 || own <= sidecars) {
		c.startTimer(own, reason)
	} else {
		c.limitIdleness()
	}
}

// startTimer starts the idle timer, which disconnects the client after limit. If limit is one of the client's own
// settings, such as idle_session_timeout, ownLimit is the error to disconnect with. Otherwise it is nil. startTimer
// does nothing if limit is 0, the idle timer is already running, or the client is leaving.
func (c *client) startTimer(limit time.Duration, ownLimit *pgconn.PgError) {
	switch {
	case limit == 0 || c.idleTimerRuns || c.eof || c.gone():
		return
	case c.timer == nil:
		c.timer = c.engine.runner.AfterFunc(limit, c.idleTooLong)
	default:
		c.timer.Reset(limit)
	}
	c.idleTimerRuns = true
	c.ownLimitError = ownLimit
}

// stopTimer stops the idle timer if it is running.
func (c *client) stopTimer() {
	if c.idleTimerRuns {
		c.timer.Stop()
		c.idleTimerRuns = false
	}
}

// idleTooLong disconnects the client when its idle timer fires. It does nothing if the timer has measured
// Config.IdleTransaction and the client's transaction has no session any more.
func (c *client) idleTooLong() {
	if c.idleTimerRuns = false; c.ownLimitError != nil {
		c.Disconnect(c.ownLimitError)
		return
	}
	if c.Session() == nil {
		// The sidecar has ended the transaction meanwhile.
		return
	}
	c.engine.counts.IdleTimeouts++
	c.Disconnect(sqlerr.Refuse(sqlerr.IdleTimeout, "End transactions sooner, or raise postgres.idle_transaction.",
		"terminating connection due to idle-in-transaction timeout of %v", c.engine.cfg.IdleTransaction))
}

// cancel interrupts the client's statements that are under way. The request is dropped during a commit, a rollback or
// another step that must not be interrupted (Task.Shield). done is called when the requests to the shards have arrived
// or failed, or at once if none is needed.
func (c *client) cancel(done func()) {
	if c.worker == nil || c.Task().Shielded() {
		done()
		return
	}
	c.Task().Cancelled = true
	pending := 1
	landed := func() {
		if pending--; pending == 0 {
			done()
		}
	}
	for _, s := range c.Held() {
		if s.Busy() {
			pending++
			s.Cancel(landed)
		}
	}
	c.Wake()
	landed()
}

// Notify gives the client the NotificationResponse m. It queues m while the client has a request or a transaction under
// way, and disconnects a client whose queue exceeds maxNotifications. s is the client's own session on which m has
// arrived, or nil if m comes from a relay: a listening session that several clients share. If the client does not read,
// s is paused, or a relay's m is queued.
func (c *client) Notify(s *txn.Session, m wire.Message) {
	switch {
	case c.gone():
	case c.worker == nil && c.Current() == nil && (s != nil || !c.conn.Full() && len(c.notifications) == 0):
		// Only the client's own session is paused, since a relay serves other clients too.
		if c.conn.Write(m); s != nil && c.conn.Full() {
			s.PauseRead()
		}
	case len(c.notifications) > maxNotifications:
		c.Disconnect(sqlerr.Refuse(sqlerr.LimitExceeded,
			"Listen on a connection that reads at once and runs no long transactions, or use pool_mode: session.",
			"too many notifications wait for the client"))
	default:
		c.notifications = append(c.notifications, m...)
	}
}
