package pgwire

import (
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
)

const (
	// linger is how long a peer has to take its last messages and close.
	linger = 5 * time.Second
	// eofGrace is how long the statements of a client that has closed its connection may go on.
	eofGrace = time.Second
	// maxNotifications bounds the bytes of the notifications that wait for the end of a client's transaction.
	maxNotifications = 8 << 20
)

// client is one connection of an application, and what it keeps between batches. It implements evloop.Handler. An idle
// client has no worker and no buffer.
type client struct {
	engine      *engine
	conn        *evloop.Conn
	closed      func()
	id, secret  uint32 // its key for cancelling
	user        string
	shard       string // named with the database; empty: statements are routed
	sessionMode bool
	tls         bool

	startup       *settings // of its start-up message
	settings      *settings // in force; nil until the client has been greeted
	dialect       dialect
	told          map[string]string // by ParameterStatus; may be shared
	mayBeOutdated bool              // what it was told
	statements    statements
	cursors       map[string]string // the shard of each cursor, by name
	drawn         []uint32          // the sequences from which the engine has drawn for it
	// hasPreparedInSQL says that it has run PREPARE, and preparedOnAll that such a statement names a sharded table.
	hasPreparedInSQL, preparedOnAll bool

	worker        *worker      // nil while the client is idle
	tx            *transaction // nil between transactions
	backends      []*backend   // that it holds, at most one for each shard
	recent        []*backend   // that it has released last on each shard, and prefers
	notifications []byte

	timer                              *evloop.Timer // of the idle limit; after EOF, of the grace
	connected, requested, waitingSince time.Time

	timing    bool // the idle limit is running
	cancelled bool // a CancelRequest came during this batch
	eof       bool // the client sends no more
	gone      bool // it gets no more either
	hungUp    bool // OnClose has come
}

func (c *client) applicationName() string {
	if c.settings == nil {
		return c.startup.values[applicationName]
	}
	return c.settings.values[applicationName]
}

// holds reports whether the client has a session.
func (c *client) holds() bool { return len(c.backends) > 0 }

// onShard returns the session of a list that is on a shard, or nil.
func onShard(list []*backend, shard string) *backend {
	for _, be := range list {
		if be.shard == shard {
			return be
		}
	}
	return nil
}

func (c *client) inTransaction() bool { return c.tx != nil && c.tx.explicit }

// wake lets the client's worker look at what has changed.
func (c *client) wake() {
	e := c.engine
	if e.stopped || c.worker == nil && e.clients[c.id] != c {
		return
	}
	w := c.employ()
	if w.resume(); !w.idle {
		return
	}
	c.worker = nil
	w.reset()
	if !e.workers.put(w) {
		w.stop()
	}
	if c.hungUp {
		e.remove(c)
	}
}

// employ returns the client's worker, and gives it one if it has none.
func (c *client) employ() *worker {
	if c.worker == nil {
		if c.worker = c.engine.workers.take(); c.worker == nil {
			c.worker = newWorker(c.engine)
		}
		c.worker.assign(c)
	}
	return c.worker
}

func (c *client) OnOpen(*evloop.Conn) {}

func (c *client) OnData(_ *evloop.Conn, in []byte) int {
	if c.engine.stopped || c.gone {
		return len(in)
	}
	c.engine.counts.received += uint64(len(in))
	c.stopTimer()
	w := c.employ()
	w.in.buf = append(w.in.buf, in...)
	if c.wake(); c.worker != nil && !w.awaitsInput && len(w.in.unread()) > maxUnread {
		c.conn.PauseRead()
	}
	return len(in)
}

func (c *client) OnDrain(*evloop.Conn) {
	c.stopTimer()
	for _, be := range c.backends {
		be.conn.ResumeRead()
	}
	c.wake()
}

// OnEOF lets the worker finish what the client has sent, for a moment: a server runs such statements too.
func (c *client) OnEOF(*evloop.Conn) {
	c.stopTimer()
	c.eof = true
	c.timer = c.engine.loop.AfterFunc(eofGrace, func() { c.disconnect(nil) })
	c.wake()
}

func (c *client) OnClose(*evloop.Conn, error) {
	c.hungUp = true
	c.disconnect(nil)
	c.wake()
}

// disconnect ends the connection, with reason as its last message unless that is nil. Statements under way are
// cancelled, but a commit runs to its end.
func (c *client) disconnect(reason *pgconn.PgError) {
	if c.gone {
		return
	}
	c.gone = true
	if c.timer != nil {
		c.timer.Stop()
	}
	for _, be := range c.backends {
		if be.relaying > 0 {
			reason = nil // the client is in the middle of a message
		}
		if be.busy() && c.worker != nil && !c.worker.ending {
			be.Close()
		}
	}
	if reason != nil {
		c.conn.Write(appendReport(nil, severityFatal, reason))
	}
	c.conn.CloseAfterFlush(linger)
	c.wake()
}

// limitIdleness starts the time that the client may keep its transaction's session waiting, by not sending or by not
// reading.
func (c *client) limitIdleness() {
	limit := c.engine.cfg.IdleTransaction
	switch {
	case limit == 0 || c.timing || c.eof || c.gone || c.tx == nil || c.tx.backend == nil:
		return
	case c.timer == nil:
		c.timer = c.engine.loop.AfterFunc(limit, c.idleTooLong)
	default:
		c.timer.Reset(limit)
	}
	c.timing = true
}

func (c *client) stopTimer() {
	if c.timing {
		c.timer.Stop()
		c.timing = false
	}
}

func (c *client) idleTooLong() {
	if c.timing = false; c.tx == nil || c.tx.backend == nil {
		return // the engine has ended the transaction meanwhile
	}
	c.engine.counts.idleTimeouts++
	c.disconnect(refuse(stateIdleTimeout, "End transactions sooner, or raise postgres.idle_transaction.",
		"terminating connection due to idle-in-transaction timeout of %v", c.engine.cfg.IdleTransaction))
}

// cancel interrupts the batch under way, unless it is being committed or rolled back. done is called when the shards
// have taken the request.
func (c *client) cancel(done func()) {
	if c.worker == nil || c.worker.ending {
		done()
		return
	}
	c.cancelled = true
	pending := 1
	landed := func() {
		if pending--; pending == 0 {
			done()
		}
	}
	for _, be := range c.backends {
		if be.busy() {
			pending++
			be.cancel(landed)
		}
	}
	c.wake()
	landed()
}

// notify passes on a NotificationResponse of be. Like a server, it does so only between transactions.
func (c *client) notify(be *backend, m message) {
	switch {
	case c.worker == nil && c.tx == nil:
		c.conn.Write(m)
		if c.conn.Full() {
			be.conn.PauseRead()
		}
	case len(c.notifications) > maxNotifications:
		c.disconnect(refuse(stateLimitExceeded, "Listen on a connection that runs no long transactions.",
			"too many notifications wait for the end of the transaction"))
	default:
		c.notifications = append(c.notifications, m...)
	}
}
