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
	"ringside/sidecar/topology"
)

// executor is a Transaction as the operators of package exec know it.
type executor struct{ tx *Transaction }

// Execution returns the run of a statement on several shards. The statement has the given name in home, the session of
// Router.Choose, which has been sent its Bind. arguments are those of that Bind, or nil for a Query.
func (tx *Transaction) Execution(
	home *Session, st *exec.Statement, name string, arguments []byte, p exec.Placement,
) *exec.Execution {
	parsing := tx.c.Parsing()
	if own := tx.ddl.Own(); own != nil { // a plan has types and columns, which a rollback of the DDL would take away
		parsing = fmt.Sprint(parsing, " schema ", own.Serial())
	}
	return exec.New(tx.env(), exec.Call{
		Statement: st, Placement: p, Dialect: tx.c.dialect.Dialect, Parsing: parsing, Arguments: arguments,
		Effects: tx.c.batch.router.route.Effects, Home: home, Described: home.DescribeNamed(name),
		ShardClocks: tx.hasOtherStatements(),
	})
}

// hasOtherStatements reports whether a statement may follow the present one, or one before it may have written.
func (tx *Transaction) hasOtherStatements() bool {
	b := tx.c.batch
	if tx.explicit || b.Block {
		return true
	}
	wrote := func(s *Session) bool { return s.effects.Has(bind.Writes) }
	isLast := b.Synced || tx.c.front.EndsBatch()
	return !isLast || wrote(tx.current) || slices.ContainsFunc(tx.others, wrote)
}

// ExplainScatter returns the plan of the statement inside an EXPLAIN that is placed with the method Scatter.
func (tx *Transaction) ExplainScatter(st *exec.Statement) (exec.Explanation, error) {
	home, err := tx.Attach(tx.m.topology().Home())
	if err != nil {
		return exec.Explanation{}, err
	}
	call := exec.Call{Statement: st, Dialect: tx.c.dialect.Dialect, Home: home}
	return exec.Explain(tx.env(), call, string(st.Scanned.Explained()), tx.m.uniques().Scope(tx.m.topology()))
}

func (tx *Transaction) env() exec.Env {
	c := tx.c
	return exec.Env{
		Sessions: executor{tx}, Sequences: tx.drawer(), Client: watchedClient{c}, Task: &c.task, Memory: &c.Memory,
		Shared: &tx.m.shared,
	}
}

func (e executor) Usable() error { return e.tx.Usable() }

func (e executor) Begin() { e.tx.wrap() }

func (e executor) Resume() error {
	for _, s := range e.tx.others {
		s.ForgetWrote() // a suspended part may go on there
	}
	e.tx.current.ForgetWrote()
	return e.tx.leaveCurrent()
}

func (e executor) MustResume(home exec.Session) bool {
	tx := e.tx
	if tx.visibility.lockPending {
		return true
	}
	return home != tx.current || !tx.c.batch.checked.IsZero() || tx.settings.unrecorded || tx.current.Failed()
}

func (e executor) RenewSchema(old *bind.Schema) bool {
	return old != e.tx.ddl.Own() && e.tx.c.reloadSchema() == nil && e.tx.m.Schemas.Current(e.tx.m.topology()) != old
}

func (e executor) Layout() (*topology.Topology, *bind.Schema, error) {
	for tx := e.tx; ; {
		t := tx.m.topology()
		if schema := tx.m.Schemas.Current(t); schema != nil {
			err := tx.confirmChanges()
			if err == nil && tx.ddl.Possible() && tx.open() && !t.HomeOwnsAll() { // plans spell out the tables' columns
				schema, err = tx.ownSchema()
			}
			return t, schema, err
		}
		if err := cmp.Or(tx.c.loadSchema(), tx.c.task.Interrupted()); err != nil {
			return nil, nil, err
		}
	}
}

func (e executor) Topology() *topology.Topology { return e.tx.m.topology() }

func (e executor) SnapshotTopology() *topology.Topology { return e.tx.snapshot.under }

func (e executor) Join(shard string) (exec.Session, error) { return e.tx.include(shard) }

func (e executor) Switch(shard string) (exec.Session, error) { return e.tx.Attach(shard) }

func (e executor) Enlist(effects bind.Effects, shards ...string) ([]exec.Session, error) {
	sessions := make([]exec.Session, len(shards))
	for i, shard := range shards {
		s, err := e.tx.include(shard)
		if err != nil {
			return nil, err
		}
		if s != e.tx.visibility.chosen { // whose wait is part of the statement's preamble
			e.tx.awaitPrepared(s, true)
		}
		s.Affect(effects)
		sessions[i] = s
	}
	return sessions, e.tx.c.task.Interrupted()
}

func (e executor) Yielding(on []exec.Session, run func() error) error {
	sessions := each.Map(on, func(s exec.Session) *Session { return s.(*Session) })
	return e.tx.c.runYielding(sessions, nil, run)
}

func (e executor) GotLocks() { e.tx.visibility.earlier = e.tx.visibility.locked }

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

func (e executor) WaitFor(s exec.Session, ready func() bool) error {
	for waiter := &e.tx.c.task; !ready(); waiter.Suspend() {
		if err := cmp.Or(s.TakeError(), waiter.Interrupted()); err != nil {
			return err
		}
	}
	return nil
}

func (e executor) Settle(sessions ...exec.Session) (first error) {
	for _, s := range sessions {
		s.Submit()
	}
	for _, s := range sessions {
		first = cmp.Or(first, s.(*Session).Settle())
	}
	return first
}

func (e executor) SettleAll() error { return settleAll(e.tx.sessions()) }

func (e executor) Fetch(s exec.Session, st *wire.Statement, values ...[]byte) ([][][]byte, error) {
	return s.(*Session).Fetch(st, values...)
}

func (e executor) InBlock() bool { return e.tx.explicit || e.tx.c.batch.Block }

func (e executor) Repeatable() bool { return e.tx.c.batch.Repeatable() }

func (e executor) Backoff(r *sqlerr.Retry, conflict error, undo func() error) error {
	m := e.tx.m
	limit := m.cfg.QueryWait
	if e.SnapshotTopology() != nil { // the shards' answers cannot change, so only the sidecar may have to catch up
		limit = min(limit, m.cfg.barrierLimits().patience)
	}
	pause, again := r.Next(conflict, m.now(), limit)
	if !again || undo() != nil {
		return conflict
	}
	m.deps.Counts.Retries++
	m.deps.Suspect()
	return e.tx.c.task.Sleep(pause)
}

func (e executor) Analyze(sql []byte, st *exec.Statement) error {
	_, err := e.tx.c.batch.router.Analyze(sql, st)
	return err
}
