package txn

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// executor implements exec.Sessions, through which package exec runs a statement on several shards of a transaction.
type executor struct {
	// tx is the transaction in whose sessions the statement on several shards runs.
	tx *Transaction
}

// Execution returns the object that runs st on several shards in the way that p describes. home is the session that
// Router.Choose has returned, in which st is prepared under name. arguments are the encoded parameters and result
// formats of the Bind that home has been sent, or nil for a Query. It also sends home a Describe of the statement.
func (tx *Transaction) Execution(
	home *Session, st *exec.Statement, name string, arguments []byte, p exec.Placement,
) *exec.Execution {
	parsing := tx.c.Parsing()
	// A plan depends on types and columns, which a rollback of the transaction's DDL would take away. So its key
	// includes the transaction's own schema.
	if own := tx.ddl.OwnSchema(); own != nil {
		parsing = fmt.Sprint(parsing, " schema ", own.Serial())
	}
	return exec.New(tx.env(), exec.Call{
		Statement: st, Placement: p, Dialect: tx.c.dialect.Dialect, Parsing: parsing, Arguments: arguments,
		Effects: tx.c.batch.router.route.Effects, Home: home, Described: home.DescribeNamed(name),
		ShardClocks: tx.hasOtherStatements(),
	})
}

// hasOtherStatements reports whether the present statement is in a transaction block, may be followed by another
// statement of the same transaction, or follows one that may have written.
func (tx *Transaction) hasOtherStatements() bool {
	b := tx.c.batch
	if tx.explicit || b.MultiStatement {
		return true
	}
	wrote := func(s *Session) bool { return s.effects.Has(bind.Writes) }
	isLast := b.Synced || tx.c.front.EndsBatch()
	return !isLast || wrote(tx.current) || slices.ContainsFunc(tx.others, wrote)
}

// ExplainScatter returns the plan across shards for the statement inside the EXPLAIN st. That statement must be one
// that is sent to several shards whose answers are merged (plan.Scatter). It makes the session on the home shard the
// current one, and takes one if there is none.
func (tx *Transaction) ExplainScatter(st *exec.Statement) (exec.Explanation, error) {
	home, err := tx.Attach(tx.m.topology().Home())
	if err != nil {
		return exec.Explanation{}, err
	}
	call := exec.Call{Statement: st, Dialect: tx.c.dialect.Dialect, Home: home}
	return exec.Explain(tx.env(), call, string(st.Scanned.Explained()), tx.m.uniques().Scope(tx.m.topology()))
}

// env returns the context for a call into package exec: the transaction's sessions, and the client's task, output and
// memory account.
func (tx *Transaction) env() exec.Env {
	c := tx.c
	return exec.Env{
		Sessions: executor{tx}, Sequences: tx.idAllocator(), Client: watchedClient{c}, Task: &c.task, Memory: &c.Memory,
		Shared: &tx.m.shared,
	}
}

// Usable returns the error of a transaction that has failed or that the sidecar has rolled back, and otherwise nil.
func (e executor) Usable() error { return e.tx.Usable() }

// Begin opens a transaction block unless there is one, so that a Sync commits nothing.
func (e executor) Begin() { e.tx.wrap() }

// Resume prepares for an Execute of a statement on several shards. It waits for the current session's outstanding
// answers, repeats an old ownership check, and records changed settings for the other sessions. It also discards each
// shard's earlier answer to whether the transaction has written there, since the statement may write now.
func (e executor) Resume() error {
	for _, s := range e.tx.others {
		// A suspended part of the statement may go on in this session, and write.
		s.ForgetWrote()
	}
	e.tx.current.ForgetWrote()
	return e.tx.leaveCurrent()
}

// MustResume reports whether a statement on several shards must wait for the current session's outstanding answers, by
// calling Resume, before it sends requests to other shards. home is the session that was sent the client's own
// statement. After a false result the requests may go at once, but no row may reach the client before home has
// answered.
func (e executor) MustResume(home exec.Session) bool {
	tx := e.tx
	if tx.visibility.lockPending {
		return true
	}
	return home != tx.current || !tx.c.batch.oldestCheckSent.IsZero() || tx.settings.unrecorded || tx.current.Failed()
}

// RenewSchema reads the system catalogs again, and reports whether the schema then differs from old. It does nothing
// and reports false if old is the transaction's own schema, with uncommitted DDL. It also reports false after an error.
func (e executor) RenewSchema(old *bind.Schema) bool {
	return old != e.tx.ddl.OwnSchema() && e.tx.c.reloadSchema() == nil && e.tx.m.Schemas.Current(e.tx.m.topology()) != old
}

// Layout returns the present topology and the sidecar's copy of the system catalogs for it, and waits for that copy if
// there is none. The copy includes the transaction's uncommitted DDL if that may change how statements are routed.
// Layout returns a retryable error if rows that the transaction has changed have moved to another shard.
func (e executor) Layout() (*topology.Topology, *bind.Schema, error) {
	for tx := e.tx; ; {
		t := tx.m.topology()
		if schema := tx.m.Schemas.Current(t); schema != nil {
			err := tx.confirmChanges()
			// Plans spell out the tables' columns, which the transaction's DDL may have changed.
			if err == nil && tx.ddl.MayReroute() && tx.open() && !t.HomeOwnsAll() {
				schema, err = tx.ownSchema()
			}
			return t, schema, err
		}
		if err := cmp.Or(tx.c.loadSchema(), tx.c.task.Interrupted()); err != nil {
			return nil, nil, err
		}
	}
}

// Topology returns the sidecar's present topology.
func (e executor) Topology() *topology.Topology { return e.tx.m.topology() }

// SnapshotTopology returns the topology under which the transaction has taken the snapshot that all its statements
// share, or nil if it has none.
func (e executor) SnapshotTopology() *topology.Topology { return e.tx.snapshot.takenUnder }

// Join returns the transaction's session on shard, and takes one if there is none. The current session stays the same.
func (e executor) Join(shard string) (exec.Session, error) { return e.tx.include(shard) }

// Switch makes the session on shard the current one and returns it, for a statement whose answer that session gives the
// client directly.
func (e executor) Switch(shard string) (exec.Session, error) { return e.tx.Attach(shard) }

// Enlist returns the transaction's sessions on shards, in that order, and takes those that are missing. It records in
// each what the next statement may do there (effects), such as write or lock. If the statement must see the changes of
// other transactions' unfinished two-phase commits, it has the sessions wait for those first.
func (e executor) Enlist(effects bind.Effects, shards ...string) ([]exec.Session, error) {
	return e.enlist(effects, shards, func(s *Session) {
		// Router.SendPreamble has already sent this wait to the session that Router.Choose returned.
		if s != e.tx.visibility.chosen {
			e.tx.awaitPrepared(s, true, origin.AllStripes)
		}
	})
}

// EnlistTogether is Enlist without that wait, for a statement that makes its snapshots agree by itself.
func (e executor) EnlistTogether(effects bind.Effects, shards ...string) ([]exec.Session, error) {
	return e.enlist(effects, shards, func(*Session) {})
}

// enlist takes the sessions for Enlist and EnlistTogether, and calls prepare for each before it records the effects.
func (e executor) enlist(effects bind.Effects, shards []string, prepare func(*Session)) ([]exec.Session, error) {
	sessions := make([]exec.Session, len(shards))
	for i, shard := range shards {
		s, err := e.tx.include(shard)
		if err != nil {
			return nil, err
		}
		prepare(s)
		s.Affect(effects)
		sessions[i] = s
	}
	return sessions, e.tx.c.task.Interrupted()
}

// Yielding calls run, which locks tables in the sessions listed in on. If run becomes part of a cycle of lock waits,
// Yielding rolls back to a savepoint, which frees those locks for the other transactions, and calls run again. Before
// each retry it has all sidecars pause new transactions. It gives up after a time limit, and returns the error of run.
func (e executor) Yielding(on []exec.Session, run func() error) error {
	sessions := each.Map(on, func(s exec.Session) *Session { return s.(*Session) })
	return e.tx.c.runYielding(sessions, nil, run)
}

// GotLocks records that the present statement has locked rows. At READ COMMITTED, sessions that it enlists afterwards
// first wait for half-done two-phase commits, and so see the changes of the transactions that held those locks before.
func (e executor) GotLocks() { e.tx.visibility.earlier = e.tx.visibility.locked }

// Wait lets the transaction's sessions answer until ready returns true. It returns early if any of them fails, or if
// the client is interrupted.
func (e executor) Wait(ready func() bool) error {
	sessions := e.tx.sessions()
	waiter := &e.tx.c.task
	for {
		for _, s := range sessions {
			if s.Failed() {
				return s.TakeError()
			}
		}
		if err := waiter.Interrupted(); err != nil || ready() {
			return err
		}
		waiter.Suspend()
	}
}

// WaitFor waits until ready returns true. It returns early if s fails or the client is interrupted, and ignores the
// errors of other sessions.
func (e executor) WaitFor(s exec.Session, ready func() bool) error {
	for waiter := &e.tx.c.task; !ready(); waiter.Suspend() {
		if err := cmp.Or(s.TakeError(), waiter.Interrupted()); err != nil {
			return err
		}
	}
	return nil
}

// Settle waits for all outstanding answers of the given sessions, in one round trip, and returns the first error.
func (e executor) Settle(sessions ...exec.Session) (first error) {
	for _, s := range sessions {
		s.Submit()
	}
	for _, s := range sessions {
		first = cmp.Or(first, s.(*Session).Settle())
	}
	return first
}

// SettleAll waits for all outstanding answers of all the transaction's sessions, and returns the first error.
func (e executor) SettleAll() error { return settleAll(e.tx.sessions()) }

// Fetch runs a statement of the sidecar's own in s, and returns its rows. Parameters and results are binary.
func (e executor) Fetch(s exec.Session, st *wire.Statement, values ...[]byte) ([][][]byte, error) {
	return s.(*Session).Fetch(st, values...)
}

// HasBlock reports whether a transaction block is open, be it the client's or the sidecar's own.
func (e executor) HasBlock() bool { return e.tx.open() }

// InBlock reports whether the client has opened a transaction block, or has sent several statements in one Query.
func (e executor) InBlock() bool { return e.tx.explicit || e.tx.c.batch.MultiStatement }

// Repeatable reports whether the whole batch can still be retried after an error that outdated routing has caused. It
// has nothing to do with the isolation level.
func (e executor) Repeatable() bool { return e.tx.c.batch.Retryable() }

// Backoff prepares the retry of one statement after the retryable error conflict: it calls undo, has the sidecar check
// its topology, and sleeps for the next pause of r. It returns conflict if undo fails, or if the retries have gone on
// for query_wait, or under a fixed snapshot for the barrier's timeout if that is shorter.
func (e executor) Backoff(r *sqlerr.Retry, conflict error, undo func() error) error {
	m := e.tx.m
	limit := m.cfg.QueryWait
	// Under a fixed snapshot the shards' answers cannot change. A retry helps only if the sidecar's topology is behind,
	// so the limit is shorter.
	if e.SnapshotTopology() != nil {
		limit = min(limit, m.cfg.barrierLimits().timeout)
	}
	pause, again := r.Next(conflict, m.now(), limit)
	if !again || undo() != nil {
		return conflict
	}
	m.deps.Counts.Retries++
	m.deps.Suspect()
	return e.tx.c.task.Sleep(pause)
}

// Analyze scans and plans sql, which package exec has generated for a statement on several shards, into st. st is valid
// until the next call.
func (e executor) Analyze(sql []byte, st *exec.Statement) error {
	_, err := e.tx.c.batch.router.Analyze(sql, st)
	return err
}
