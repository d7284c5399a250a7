package txn

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/listen"
	"ringside/sidecar/pgwire/internal/sequences"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
)

// Frontend is a client's connection, as this package needs it. Package pgwire implements it.
type Frontend interface {
	// Waker resumes the coroutine that serves the client, when what it waits for has happened.
	task.Waker
	// Client takes the answer of a statement that runs on several shards, and supplies the data of a COPY FROM STDIN.
	exec.Client
	// Disconnect ends the connection, with reason as its last message unless that is nil. It closes the sessions in
	// which the client's statements are running, but lets a commit run to its end.
	Disconnect(reason *pgconn.PgError)
	// Notify passes the NotificationResponse m on to the client, or queues m until the client's transaction has ended.
	// It disconnects a client whose queue is too long. s is the client's session that has received m, or nil if m comes
	// from a shared session that listens for several clients.
	Notify(s *Session, m wire.Message)
	// TransactionEnded tells the connection that the transaction has ended or was rolled back for a retry, so that its
	// portals are gone.
	TransactionEnded()
	// CommitsInTwoPhases tells the connection, for its statistics, that the transaction has attempted a two-phase
	// commit.
	CommitsInTwoPhases()
	// EndsBatch reports whether the messages that have arrived prove that at most one more Execute comes before Sync.
	// It does not wait.
	EndsBatch() bool

	// Backlogged reports whether the client is not reading what it is sent, so that its output has piled up. If so, it
	// also starts the timer that disconnects a client which keeps a session waiting for too long.
	Backlogged() bool
	// StatementVersion returns a number that identifies the present state of the client's prepared statements.
	StatementVersion() int
	// RevertStatements takes the client's prepared statements back to an earlier result of StatementVersion.
	RevertStatements(version int)
}

// Login describes a client as of its login.
type Login struct {
	// ID is the process id that the client is told. It is unique among the clients.
	ID uint32
	// User is the role that the client has logged in as.
	User string
	// Shard is the shard that the client has named together with the database. Its statements run there, unless a hint
	// in a comment chooses otherwise. If it is empty, the statements are routed.
	Shard string
	// SessionMode is true if the client keeps its sessions until it disconnects, and not only for a transaction.
	SessionMode bool
	// Settings has the run-time parameters of the start-up message, by name. It is nil in a Client, which keeps them in
	// another form.
	Settings map[string]string
}

// Client is the state of one SQL client that lasts from transaction to transaction: its settings, the sessions that it
// holds, and what it has left in them.
type Client struct {
	// Login has the client's process id, its role, and the shard and the pooling mode that it has logged in with.
	Login
	// WaitingSince is when the client began to wait for a pooled session, or zero if it is not waiting.
	WaitingSince time.Time
	// ParametersChanged is true if the result of Parameters may differ from what ParameterStatus has told the client.
	ParametersChanged bool
	// Memory accounts for the memory of the client's large statements against the sidecar's budget.
	Memory memory.Account

	// m is the manager of the client's event loop.
	m *Manager
	// front is the client's connection.
	front Frontend
	// task lets the code that serves the client wait without blocking the event loop.
	task task.Task

	// startup has the settings of the client's start-up message, to which RESET and DISCARD ALL go back.
	startup *settings
	// settings are the client's session-level settings, which each of its sessions is given. It is nil until Greet has
	// succeeded.
	settings *settings
	// afterResetAll has the settings that were read back after the last transaction which only changed settings and
	// ended with RESET ALL, or nil. While those are in force, another RESET ALL would change nothing.
	afterResetAll *settings
	// dialect has the settings that decide how the client's SQL is read and its names are resolved, such as the search
	// path. It includes the changes of the open transaction, but a changed search path only once it has been read from
	// the session (see settingsChange.pathStale).
	dialect dialect
	// cursors maps the names of cursors that DECLARE has opened to their shards. It may still have closed cursors, and
	// is emptied when it has reached MaxStatements names.
	cursors map[string]string
	// sequences keeps the client's currval and lastval right as it moves between sessions.
	sequences sequences.Client
	// listening has the channels on which the client listens, and delivers their notifications.
	listening listen.Listener
	// watchdog enforces the client's idle and transaction timeouts across all its sessions.
	watchdog watchdog
	// stall records since when the client has waited without an answer from any of its sessions, while it holds
	// several. A long wait makes the sidecar search for a deadlock across shards.
	stall stall
	// yielder runs the client's DDL or LOCK on several shards, and undoes and retries that statement if it is part of a
	// cycle of lock waits. It is nil while no such statement runs, and between two attempts.
	yielder *yielder
	// draining is true while the client's DDL or LOCK on several shards waits, for a limited time, for all other
	// transactions to end before it is retried. The client's own transaction then does not count among those.
	draining bool
	// hasPreparedInSQL is true if the client's session may have statements that the SQL command PREPARE has made.
	hasPreparedInSQL bool
	// preparedOnAll is true if a statement made by the SQL command PREPARE names a sharded table. Each EXECUTE is then
	// taken to need the rows of all shards. It stays true after a DEALLOCATE of just that statement.
	preparedOnAll bool
	// sessionCode has the settings that the client's PREPARE statements and temporary objects may change when they run.
	// The sidecar's copy of the system catalogs lacks that code.
	sessionCode bind.SessionChanges
	// dump recognizes from the client's SET statements that it is restoring a dump.
	dump dumpHeader
	// lastShard is the shard of the client's last statement that was routed to one shard by its shard keys, or that
	// found its row there by a unique key. It is empty if there was none. It is preferred for parsing and for reading
	// reference tables, and is tried first for a row whose shard is not known.
	lastShard string

	// batch is the batch that the client is working on, or nil while it is idle.
	batch *Batch
	// tx is the client's open transaction, or nil between transactions.
	tx *Transaction
	// held has the sessions that the client holds. There is at most one on each shard, apart from those that the method
	// borrow has taken outside the transaction.
	held []*Session
	// recent has, for each shard, the session that the client has released last. The client prefers it next time, since
	// it may need no reset. Another client may be using it meanwhile. DISCARD ALL empties the list.
	recent []*Session
	// loans takes sessions from the pools for the client, and gives them back. It also has those that the client has
	// taken in advance and not used yet, which prevents deadlocks between clients that need several shards.
	loans sqlpool.Borrower[*Session]
}

// NewClient registers and returns an idle client. The caller calls Remove once the client has left.
func (m *Manager) NewClient(l Login, front Frontend) *Client {
	c := &Client{Login: l, m: m, front: front, task: task.New(m.deps.Runner, front), startup: newSettings(l.Settings)}
	c.Login.Settings = nil
	c.watchdog.c = c
	c.sequences = m.sequences.Client(&c.task)
	c.Memory = m.deps.Memory.Account(&c.task, m.later)
	login := listen.Login{ID: l.ID, User: l.User, OneShard: l.Shard != ""}
	c.listening = m.relays.Listener(login, listeningClient{c}, &c.task)
	m.clients[c] = struct{}{}
	return c
}

// Remove unregisters a client that has left, stops its timers and its listening, and closes its memory account.
func (c *Client) Remove() {
	delete(c.m.clients, c)
	c.listening.Remove()
	c.watchdog.stop()
	c.Memory.Close()
}

// Task returns the task by which the code that serves the client waits, and is woken or interrupted.
func (c *Client) Task() *task.Task { return &c.task }

// Employ gives the client the coroutine on which its messages are handled, and the Batch that holds their state and
// output until ReadyForQuery. Call it when the client has something to do, and with nil for both when it becomes idle.
func (c *Client) Employ(co *task.Coroutine, b *Batch) {
	c.task.RunOn(co)
	if c.batch = b; b != nil {
		b.c = c
		b.router.c = c
	}
}

// Current returns the client's transaction, or nil between transactions.
func (c *Client) Current() *Transaction { return c.tx }

// Transaction returns the client's transaction, and starts one if there is none. Starting one sends nothing to a shard.
func (c *Client) Transaction() *Transaction {
	if c.tx == nil {
		if c.tx = c.m.spares.Take(); c.tx == nil {
			c.tx = &Transaction{}
		}
		c.tx.m = c.m
		c.tx.c = c
		c.tx.began = c.m.now()
		c.watchdog.begin()
	}
	return c.tx
}

// InBlock reports whether the client is inside a transaction block that it has opened with BEGIN.
func (c *Client) InBlock() bool { return c.tx != nil && c.tx.explicit }

// Status returns the transaction status for ReadyForQuery: idle, in a transaction block, or in a failed block.
func (c *Client) Status() byte {
	switch {
	case !c.InBlock():
		return wire.StatusIdle
	case c.tx.failed:
		return wire.StatusFailed
	}
	return wire.StatusOpen
}

// Session returns the current session of the client's transaction, which has run its last statement. It returns nil if
// there is no transaction or that has no session, even if the client keeps a session.
func (c *Client) Session() *Session {
	if c.tx == nil {
		return nil
	}
	return c.tx.current
}

// Held returns the sessions that the client holds. The slice is valid until the client's task next waits.
func (c *Client) Held() []*Session { return c.held }

// CursorShard returns the shard of the named cursor that DECLARE has opened, or "" if no such cursor is known. The
// cursor may have been closed since.
func (c *Client) CursorShard(name []byte) string { return c.cursors[string(name)] }

// noteCursor records the shard of a cursor that the client declares. Closed cursors stay recorded until the client
// holds no session, or until there are MaxStatements names, when all are forgotten.
func (c *Client) noteCursor(name, shard string) {
	if c.cursors == nil || len(c.cursors) >= c.m.cfg.MaxStatements {
		c.cursors = map[string]string{}
	}
	c.cursors[name] = shard
}

// forgetSessionState clears the sidecar's record of the client's cursors, of its PREPARE statements, and of the
// settings that those statements and its temporary objects may change when they run. Call it when the client has
// released its sessions or discarded their state.
func (c *Client) forgetSessionState() {
	c.cursors = nil
	c.hasPreparedInSQL = false
	c.preparedOnAll = false
	c.sessionCode = bind.SessionChanges{}
}

// reloadSchema waits while the sidecar reads the schema from the system catalogs again. The wait fails after
// idleSchemaWait, or after schemaWait if the client's transaction has a session, and so may hold locks. The load
// goes on.
func (c *Client) reloadSchema() (err error) {
	limit := idleSchemaWait
	if c.Session() != nil {
		limit = schemaWait
	}
	c.task.Offload(func(ctx context.Context) { err = awaitCatalogs(ctx, limit, c.m.Schemas.Reload) })
	return err
}

// loadSchema waits while the sidecar loads the schema, its copy of the system catalogs. Call it when there is no schema
// yet. It returns the load's error only if there is still none afterwards. While the home shard is down, a load can
// fail although an earlier one has just fetched the schema from another shard.
func (c *Client) loadSchema() error {
	if err := c.reloadSchema(); err != nil && c.m.Schemas.Current(c.m.topology()) == nil {
		return err
	}
	return nil
}

// Leave rolls back the transaction of a client that has disconnected, and cleans and releases its sessions.
func (c *Client) Leave() {
	if c.tx != nil {
		c.tx.rollback()
		// No client is left to get the error.
		_ = c.tx.end()
	}
	c.listening.Forget()
	for _, s := range slices.Clone(c.held) {
		c.discardState(s)
		c.Release(s)
	}
}

// Recover disconnects a client whose task has panicked. The state of its sessions is unknown, so it closes them: the
// shards roll back, and ringside's recovery of two-phase commits completes what is prepared.
func (c *Client) Recover(cause error) {
	// The task stays shielded during a commit, so that Disconnect does not cancel the COMMIT.
	c.task.Restore(c.tx != nil && c.tx.committing)
	c.DisconnectAfterPanic()
	for _, s := range slices.Clone(c.held) {
		s.End(cause)
		c.Release(s)
	}
	// The transaction may have committed DDL.
	if c.tx != nil {
		c.tx.endSequenceUse()
		c.m.deps.Altered()
		c.tx = nil
		c.watchdog.end()
	}
}

// DisconnectAfterPanic disconnects the client with an error that says whether its transaction is rolled back or may be
// committed.
func (c *Client) DisconnectAfterPanic() {
	const text = "terminating connection because of an internal error in ringside: see the sidecar's log"
	if c.InBlock() && !c.tx.committing {
		c.front.Disconnect(sqlerr.Refuse("XX000", "Connect again. The transaction is rolled back.", text))
	} else {
		c.front.Disconnect(
			sqlerr.Refuse(sqlerr.OutcomeUnknown, "Connect again. The last transaction may be committed.", text))
	}
}

// borrower adapts a Client to backend.Client, the interface through which a session reaches the client that holds it.
type borrower Client

// Task returns the client's task, which waits for the session's answers.
func (b *borrower) Task() *task.Task { return &b.task }

// Backlogged reports whether the client is not reading what it is sent. If so, it also starts the timer that
// disconnects a client which keeps a session waiting for too long.
func (b *borrower) Backlogged() bool { return b.front.Backlogged() }

// StatementVersion returns a number that identifies the present state of the client's prepared statements.
func (b *borrower) StatementVersion() int { return b.front.StatementVersion() }

// RevertStatements takes the client's prepared statements back to an earlier result of StatementVersion.
func (b *borrower) RevertStatements(version int) { b.front.RevertStatements(version) }

// Output returns the buffer of the answers for the client, or nil while the client is idle.
func (b *borrower) Output() *wire.Output {
	if b.batch == nil {
		return nil
	}
	return &b.batch.Out
}

// Translates reports whether the type OIDs of shard must be translated to the home shard's, which the client knows. It
// is false for a client that is connected to one shard, since that client reads that shard's system catalogs.
func (b *borrower) Translates(shard string) bool {
	return b.Shard == "" && shard != b.m.topology().Home()
}
