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
	// linger is how long a client has to take its last messages and close.
	linger = 5 * time.Second
	// eofGrace is how long the statements of a client that has closed its connection may go on.
	eofGrace = time.Second
	// skipGrace is how long a client may pause in a message that is refused, before its connection is closed.
	skipGrace = time.Second
	// maxNotifications bounds the bytes of the notifications that wait for a client to read, or to end its transaction.
	maxNotifications = 8 << 20
)

// client is one connection of an application, and what it keeps between batches. It implements evloop.Handler and
// txn.Frontend. An idle client has no worker and no buffer.
type client struct {
	*txn.Client
	engine *engine
	conn   *evloop.Conn
	closed func()
	secret uint32 // with its ID, its key for cancelling
	tls    bool

	told          map[string]string // by ParameterStatus; may be shared
	statements    statements
	portals       portals
	restore       *restoreFilter // nil unless it has loaded a dump
	notifications []byte
	worker        *worker // nil while the client is idle

	timer                *evloop.Timer   // of the idle limit; after EOF, of the grace
	ownLimit             *pgconn.PgError // the error of the idle limit that runs, if that is a setting of the client's
	connected, requested time.Time

	skip   int  // bytes of a refused message that are still to come
	timing bool // the idle limit is running
	eof    bool // the client sends no more
	hungUp bool // OnClose has come
}

// gone reports whether the client gets no more answers.
func (c *client) gone() bool { return c.Task().Gone }

// Wake lets the client's worker look at what has changed.
func (c *client) Wake() {
	e := c.engine
	if e.runner.Abandoned() || c.worker == nil && e.clients[c.ID] != c {
		return
	}
	w := c.employ()
	if w.co.Resume(); !w.idle {
		return
	}
	c.worker = nil
	c.Employ(nil, nil)
	w.reset()
	if !e.workers.Put(w) {
		w.co.Stop()
	}
	if c.hungUp {
		e.remove(c)
	}
}

// employ returns the client's worker, and gives it one if it has none.
func (c *client) employ() *worker {
	if c.worker == nil {
		if c.worker = c.engine.workers.Take(); c.worker == nil {
			c.worker = newWorker(c.engine)
		}
		c.worker.assign(c)
	}
	return c.worker
}

func (c *client) OnOpen(*evloop.Conn) {}

func (c *client) OnData(_ *evloop.Conn, in []byte) int {
	if c.engine.runner.Abandoned() {
		return len(in)
	}
	if c.gone() {
		if c.skip > 0 {
			c.skip -= len(in)
			c.closeAfterMessage()
		}
		return len(in)
	}
	c.engine.counts.Received += uint64(len(in))
	c.stopTimer()
	w := c.employ()
	w.in.buf = append(w.in.buf, in...)
	if c.Wake(); c.worker != nil && !w.in.awaited && len(w.in.unread()) > maxUnread {
		c.conn.PauseRead()
	}
	return len(in)
}

func (c *client) OnDrain(*evloop.Conn) {
	c.stopTimer()
	for _, s := range c.Held() {
		s.ResumeRead()
	}
	c.Wake()
}

// OnEOF lets the worker finish what the client has sent, for a moment: a server runs such statements too.
func (c *client) OnEOF(*evloop.Conn) {
	c.stopTimer()
	if c.eof = true; c.gone() {
		c.closeAfterMessage()
		return
	}
	c.timer = c.engine.runner.AfterFunc(eofGrace, func() { c.Disconnect(nil) })
	c.Wake()
}

func (c *client) OnClose(*evloop.Conn, error) {
	c.hungUp = true
	c.Disconnect(nil)
	c.Wake()
}

// Disconnect ends the connection, with reason as its last message unless that is nil. Statements under way are
// cancelled, but a commit runs to its end.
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

// refuseMessage disconnects a client for a message of which rest bytes are still to come.
func (c *client) refuseMessage(rest int, reason *pgconn.PgError) {
	if !c.gone() {
		c.engine.deps.Log.Warn("a SQL client is disconnected for a large message", "user", c.User, "reason", reason.Message)
		c.skip = rest
		c.Disconnect(reason)
	}
}

// closeAfterMessage closes the connection, unless the client is in the middle of a refused message: libpq would report
// only that the connection is closed, and not the error that it has been sent.
func (c *client) closeAfterMessage() {
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.skip <= 0 || c.eof || c.hungUp {
		c.skip = 0
		c.conn.CloseAfterFlush(linger)
		return
	}
	c.conn.ResumeRead()
	c.timer = c.engine.runner.AfterFunc(skipGrace, func() { c.conn.CloseAfterFlush(linger) })
}

// Backlogged reports whether the client does not read. The idle limit runs from then on.
func (c *client) Backlogged() bool {
	full := c.conn.Full()
	if full {
		c.limitIdleness()
	}
	return full
}

// AwaitRoom waits while the client does not read.
func (c *client) AwaitRoom() error {
	for c.Backlogged() {
		if err := c.Task().Interrupted(); err != nil {
			return err
		}
		c.Task().Suspend()
	}
	return nil
}

func (c *client) Output() *wire.Output         { return &c.worker.Out }
func (c *client) StatementVersion() int        { return c.statements.version() }
func (c *client) RevertStatements(version int) { c.statements.revert(version) }
func (c *client) CommitsInTwoPhases()          { c.worker.record.twoPhases() }
func (c *client) TransactionEnded()            { c.portals = portals{} }

// limitIdleness starts the time that the client may keep its transaction's session waiting, by not sending or by not
// reading.
func (c *client) limitIdleness() {
	if c.Session() != nil {
		c.startTimer(c.engine.cfg.IdleTransaction, nil)
	}
}

// awaitQuery is limitIdleness after ReadyForQuery, from which a server measures the client's own limits too.
func (c *client) awaitQuery() {
	own, reason := c.IdleLimit()
	if sidecars := c.engine.cfg.IdleTransaction; own > 0 && (c.Session() == nil || sidecars == 0 || own <= sidecars) {
		c.startTimer(own, reason)
	} else {
		c.limitIdleness()
	}
}

func (c *client) startTimer(limit time.Duration, ownLimit *pgconn.PgError) {
	switch {
	case limit == 0 || c.timing || c.eof || c.gone():
		return
	case c.timer == nil:
		c.timer = c.engine.runner.AfterFunc(limit, c.idleTooLong)
	default:
		c.timer.Reset(limit)
	}
	c.timing = true
	c.ownLimit = ownLimit
}

func (c *client) stopTimer() {
	if c.timing {
		c.timer.Stop()
		c.timing = false
	}
}

func (c *client) idleTooLong() {
	if c.timing = false; c.ownLimit != nil {
		c.Disconnect(c.ownLimit)
		return
	}
	if c.Session() == nil {
		return // the sidecar has ended the transaction meanwhile
	}
	c.engine.counts.IdleTimeouts++
	c.Disconnect(sqlerr.Refuse(sqlerr.IdleTimeout, "End transactions sooner, or raise postgres.idle_transaction.",
		"terminating connection due to idle-in-transaction timeout of %v", c.engine.cfg.IdleTransaction))
}

// cancel interrupts the batch under way, unless it is being committed or rolled back. done is called when the shards
// have taken the request.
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

// Notify passes on a NotificationResponse of s. Like a server, it does so only between transactions.
func (c *client) Notify(s *txn.Session, m wire.Message) {
	switch {
	case c.gone():
	case c.worker == nil && c.Current() == nil && (s != nil || !c.conn.Full() && len(c.notifications) == 0):
		if c.conn.Write(m); s != nil && c.conn.Full() { // a relay serves other clients too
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
