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

// Frontend is a client's connection.
type Frontend interface {
	task.Waker
	exec.Client
	// Disconnect ends the connection, with reason as its last message.
	Disconnect(reason *pgconn.PgError)
	// Notify passes on a NotificationResponse of a session, which is nil for a relay's.
	Notify(s *Session, m wire.Message)
	// TransactionEnded says that the portals are gone.
	TransactionEnded()
	// CommitsInTwoPhases says that the transaction has attempted such a commit.
	CommitsInTwoPhases()
	// EndsBatch reports whether at most one more statement is executed before Sync.
	EndsBatch() bool

	// These are as in backend.Client.
	Backlogged() bool
	StatementVersion() int
	RevertStatements(version int)
}

// Login is what a client has said when it logged in.
type Login struct {
	ID          uint32 // unique among the clients
	User        string
	Shard       string // named with the database; empty: statements are routed
	SessionMode bool
	Settings    map[string]string
}

// Client is what one client keeps between transactions.
type Client struct {
	Login
	// WaitingSince is zero unless the client waits for a session.
	WaitingSince time.Time
	// ParametersChanged says that Parameters may differ from what the client was told.
	ParametersChanged bool
	Memory            memory.Account

	m     *Manager
	front Frontend
	task  task.Task

	startup   *settings // of its start-up message
	settings  *settings // in force; nil until Greet
	asReset   *settings // that its last RESET ALL has left
	dialect   dialect
	cursors   map[string]string // the shard of each cursor, by name
	sequences sequences.Client
	listening listen.Listener
	watchdog  watchdog
	stall     stall
	yielder   *yielder // of the statement that is running; nil: it does not yield
	draining  bool     // its migration waits for the end of all other transactions
	// hasPreparedInSQL says that it has run PREPARE, and preparedOnAll that such a statement names a sharded table.
	hasPreparedInSQL, preparedOnAll bool
	// sessionCode is what its statements of PREPARE and its temporary objects may set, which no schema has.
	sessionCode bind.SettingChanges
	dump        dumpHeader
	lastShard   string // that has had the rows of its last statement on a sharded table; empty: none

	batch  *Batch       // nil while the client is idle
	tx     *Transaction // nil between transactions
	held   []*Session   // at most one for each shard
	recent []*Session   // that it has released last on each shard, and prefers
	loans  sqlpool.Borrower[*Session]
}

// NewClient returns a client that is idle. The caller calls Remove once it has left.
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

// Remove forgets the client.
func (c *Client) Remove() {
	delete(c.m.clients, c)
	c.listening.Remove()
	c.watchdog.stop()
	c.Memory.Close()
}

// Task returns the client's task.
func (c *Client) Task() *task.Task { return &c.task }

// Employ gives the client a coroutine and the memory of a batch, for as long as it has something to do. With nil it
// takes them away.
func (c *Client) Employ(co *task.Coroutine, b *Batch) {
	c.task.RunOn(co)
	if c.batch = b; b != nil {
		b.c = c
		b.router.c = c
	}
}

// Current returns the client's transaction, or nil between transactions.
func (c *Client) Current() *Transaction { return c.tx }

// Transaction returns the client's transaction, which begins with the first call.
func (c *Client) Transaction() *Transaction {
	if c.tx == nil {
		if c.tx = c.m.spares.Take(); c.tx == nil {
			c.tx = &Transaction{}
		}
		c.tx.m, c.tx.c, c.tx.began = c.m, c, c.m.now()
		c.watchdog.begin()
	}
	return c.tx
}

// InBlock reports whether the client has begun a transaction block.
func (c *Client) InBlock() bool { return c.tx != nil && c.tx.explicit }

// Status is what ReadyForQuery says.
func (c *Client) Status() byte {
	switch {
	case !c.InBlock():
		return wire.StatusIdle
	case c.tx.failed:
		return wire.StatusFailed
	}
	return wire.StatusOpen
}

// Session returns the session of the client's last statement, or nil if its transaction has none.
func (c *Client) Session() *Session {
	if c.tx == nil {
		return nil
	}
	return c.tx.current
}

// Held returns the sessions that the client has. The slice is valid until the task waits.
func (c *Client) Held() []*Session { return c.held }

// CursorShard returns the shard of a cursor that DECLARE has opened, or "".
func (c *Client) CursorShard(name []byte) string { return c.cursors[string(name)] }

// noteCursor remembers a cursor's shard. Names of closed cursors stay until there are many, or the session is released.
func (c *Client) noteCursor(name, shard string) {
	if c.cursors == nil || len(c.cursors) >= c.m.cfg.MaxStatements {
		c.cursors = map[string]string{}
	}
	c.cursors[name] = shard
}

// forgetSessionState follows the loss of what the client had in its sessions.
func (c *Client) forgetSessionState() {
	c.cursors = nil
	c.hasPreparedInSQL = false
	c.preparedOnAll = false
	c.sessionCode = bind.SettingChanges{}
}

func (c *Client) reloadSchema() (err error) {
	reload := c.m.Schemas.Reload
	if c.Session() != nil {
		reload = c.m.reloadSchemaInTime
	}
	c.task.Offload(func(ctx context.Context) { err = reload(ctx) })
	return err
}

// loadSchema is reloadSchema for a caller that has found no schema. While the home shard is down, a load fails if an
// earlier one has just brought another shard's copy.
func (c *Client) loadSchema() error {
	if err := c.reloadSchema(); err != nil && c.m.Schemas.Current(c.m.topology()) == nil {
		return err
	}
	return nil
}

// Leave ends the transaction of a client that is gone, and releases its sessions.
func (c *Client) Leave() {
	if c.tx != nil {
		c.tx.rollback()
		_ = c.tx.end() // no client is left to tell
	}
	c.listening.Forget()
	for _, s := range slices.Clone(c.held) {
		c.discardState(s)
		c.Release(s)
	}
}

// Recover disconnects a client whose task has panicked. The state of its sessions is unknown, so it closes them: the
// shards roll back, and a resolver completes what is prepared.
func (c *Client) Recover(cause error) {
	c.task.Restore(c.tx != nil && c.tx.committing) // so that Disconnect cancels no COMMIT
	c.DisconnectAfterPanic()
	for _, s := range slices.Clone(c.held) {
		s.End(cause)
		c.Release(s)
	}
	if c.tx != nil { // it may have committed DDL
		c.tx.endDraws()
		c.m.deps.Altered()
		c.tx = nil
		c.watchdog.end()
	}
}

// DisconnectAfterPanic tells the client what it can know of its transaction, and disconnects it.
func (c *Client) DisconnectAfterPanic() {
	const text = "terminating connection because of an internal error in ringside: see the sidecar's log"
	if c.InBlock() && !c.tx.committing {
		c.front.Disconnect(sqlerr.Refuse("XX000", "Connect again. The transaction is rolled back.", text))
	} else {
		c.front.Disconnect(
			sqlerr.Refuse(sqlerr.OutcomeUnknown, "Connect again. The last transaction may be committed.", text))
	}
}

// borrower is a Client as its backends know it.
type borrower Client

func (b *borrower) Task() *task.Task             { return &b.task }
func (b *borrower) Backlogged() bool             { return b.front.Backlogged() }
func (b *borrower) StatementVersion() int        { return b.front.StatementVersion() }
func (b *borrower) RevertStatements(version int) { b.front.RevertStatements(version) }

func (b *borrower) Output() *wire.Output {
	if b.batch == nil {
		return nil
	}
	return &b.batch.Out
}

// Translates is false for a client that is connected to one shard, since it has that shard's catalogs.
func (b *borrower) Translates(shard string) bool {
	return b.Shard == "" && shard != b.m.topology().Home()
}
