package txn

import (
	"slices"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
)

// This file tells the result cache what it must know of a client.

// Role returns the role that the client has logged in as.
func (c *Client) Role() string { return c.User }

// SplitSettings returns the settings of the client's session in two parts. builtIn is a text that is equal for equal
// values of PostgreSQL's own settings, application_name aside. custom has the application's settings, sorted by name.
// Neither has what a session has changed in the open transaction.
func (c *Client) SplitSettings() (builtIn string, custom []plan.Setting) {
	return c.settings.builtIn, c.settings.custom
}

// ResultBypassReason returns the reason why the client's next statement can neither be answered from the result cache
// nor fill it, or "" if it can. A transaction that has done more than read may see its own changes, or rely on a lock
// for what it reads next.
func (c *Client) ResultBypassReason() string {
	switch tx := c.tx; {
	case c.Shard != "" || tx != nil && (tx.override.Shard != "" || tx.override.Key != nil):
		return "the client chooses the shard"
	case c.SessionMode || slices.ContainsFunc(c.held, (*Session).Kept):
		return "the client keeps a session"
	case slices.ContainsFunc(c.held, (*Session).hasUnread):
		return "its session may have settings that code has made"
	case tx == nil:
	case !tx.onlyReads() || tx.Usable() != nil:
		return "its transaction has done more than read tables"
	case tx.current != nil && (!tx.explicit || !tx.current.Quiet() || tx.current.Failed()):
		return "it follows other messages of a pipeline"
	}
	return ""
}

// ReadsCommitted reports whether the client's next statement runs at READ COMMITTED. byDefault says whether that is the
// client's default isolation level.
func (c *Client) ReadsCommitted(byDefault bool) bool {
	if c.tx == nil || c.tx.modes.Isolation == plan.DefaultIsolation {
		return byDefault
	}
	return c.tx.modes.Isolation == plan.ReadCommitted
}

// HasSessionBefore reports whether the client holds a session whose connection was opened before t.
func (c *Client) HasSessionBefore(t time.Time) bool {
	return slices.ContainsFunc(c.held, func(s *Session) bool { return s.Connected.Before(t) })
}

// Sessions returns a new slice with the transaction's sessions, the current one first. It leaves out those that only
// hold the transaction's snapshot.
func (tx *Transaction) Sessions() []*Session { return tx.sessions() }

// MayAsk reports whether the client holds no session, so that AskHome may run a query of the sidecar's own for it.
func (c *Client) MayAsk() bool { return len(c.held) == 0 }

// AskHome runs question, a query of the sidecar's own, on the home shard and returns its single value. The query runs
// in a pooled session, outside the client's transaction, under the client's role and settings with the local settings
// locals on top. The client must hold no session.
//
// shown has what set_config returns for each of locals, or "" for one that SET makes. It is nil if there are no locals,
// or if they change is_superuser, which a server would report to the client.
func (c *Client) AskHome(question *wire.Statement, locals []plan.Setting) (value []byte, shown []string, err error) {
	s, err := c.acquireWith(c.m.topology().Home(), c.settings, acquireOptions{shared: true})
	if err != nil {
		return nil, nil, err
	}
	defer c.Release(s)
	s.quiet = true
	defer func() { s.quiet = false }()
	if len(locals) > 0 {
		return s.askUnder(locals, question)
	}
	rows, err := s.Fetch(question)
	if err != nil {
		return nil, nil, err
	}
	return rows[0][0], nil, nil
}
