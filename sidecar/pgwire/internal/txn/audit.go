package txn

import (
	"cmp"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/topology"
)

// This file decides which statements package ddl audits, and acts on what it finds. An audit asks the shard afterwards
// what a statement's functions, triggers or DO block have done, such as DDL or reads of sharded tables.

// validateUserCode decides whether the user's code that st reaches (functions, triggers, a DO block) can run correctly
// in s, and refuses st if it cannot. It checks nothing if the cluster has one shard, the client has named the shard, or
// st is DDL or cannot run in a transaction. Call it after Choose. arguments are the encoded ones of the Bind of st.
//
// It adds what that code may do, such as lock rows or run DDL, to r.route, the router's analysis of st. It returns p,
// changed to check that the shard owns all rows if the decision relies on that. It also returns the audit, the queries
// around st that find out what its code has done, or nil if none is needed.
func (r *Router) validateUserCode(
	s *Session, st *exec.Statement, p exec.Placement, arguments []byte,
) (exec.Placement, *ddl.Audit, error) {
	tx := r.c.tx
	route := &r.route
	t := r.c.m.topology()
	own := exec.OverrideOf(st.Scanned.Hint)
	standing := tx.standingOverride()
	if len(t.Shards) == 1 || tx.namesShard(st) || st.Is(plan.DDL) || route.Effects.Has(bind.NoTransaction) {
		return p, nil, nil
	}
	fetches := tx.audits.MayHaveCursors() && st.Plan.Effects == bind.UsesCursor && r.c.cursors[st.Plan.Name] == ""
	if route.Code.Empty() && !route.CallsUsers && !route.Unknown && !fetches {
		return p, nil, nil
	}
	route.Code.Dynamic = route.Code.Dynamic || fetches
	// The DDL that the code runs may be in one of the statement's arguments.
	if route.Code.Dynamic && !route.Sharded && p.Method == plan.NoMethod {
		route.Code.Defines = route.Code.Defines || bind.MayDefine(string(st.SQL))
	}
	// The values of a write are data to its triggers, and not SQL. Locking clauses in them must not count, since the
	// audit would then take the write's own check of a foreign key for a lock.
	mayRunArguments := route.Code.CallsDynamic || (route.Code.Dynamic && len(route.Written) == 0)
	if mayRunArguments && !st.Plan.IsBlock() {
		route.Code.MayLock |= bind.LocksInStrings(st.SQL) | bind.LocksIn(arguments)
	}
	// The SQL that the code is given is neither a literal nor a parameter, so it may come from a table.
	if route.Code.Dynamic && route.Sets.RunsUnseenSQL() {
		route.Code.MayLock = bind.AnyHiddenLock
	}
	route.Effects |= route.Code.Effects
	at := exec.CodeSite{
		Home: s.Shard() == t.Home(), Method: p.Method, InBlock: tx.explicit || r.c.batch.MultiStatement,
		Hinted:  own.Key != nil || (standing.Key != nil && route.Target != plan.Home),
		Lenient: t.Format() < topology.Format3,
	}
	var verdict exec.CodeVerdict
	var err error
	if !t.HomeOwnsAll() {
		verdict, err = exec.JudgeCode(route, at)
	} else if at.Home && (st.Plan.IsBlock() || !route.Code.Empty()) {
		p.Check = exec.CheckAll
	}
	if err == nil {
		err = tx.requireApart(verdict.Sequences)
	}
	if err != nil {
		return p, nil, r.invalidOr(st, err)
	}
	schema := cmp.Or(tx.ddl.OwnSchema(), tx.m.Schemas.Current(tx.m.topology()), tx.schema)
	return p, ddl.NewAudit(st, &route.Code, p.Method, verdict, schema), nil
}

// namesShard reports whether the client has named the shard of st: in st, in the transaction's BEGIN, or at its login.
func (tx *Transaction) namesShard(st *exec.Statement) bool {
	own := st.Scanned.Hint
	return len(own.Shard) > 0 || own.Key == nil && tx.standingOverride().Shard != ""
}

// endAudit ends the audit of st, the queries that ask s what the statement's functions, triggers or DO block have done.
// The shard then fails st if that code has needed other shards. If the code may have run DDL, endAudit waits for the
// answer, and repeats any such DDL on the other shards that need it. It does nothing if st has no audit. Call it after
// sending a statement, or an Execute of it.
func (tx *Transaction) endAudit(s *Session, st *exec.Statement) error {
	found, err := tx.audits.End(s.Backend, st)
	if err == nil && found.Defined() {
		err = tx.spreadAuditedDDL(s, found)
	}
	if err == nil && found.Held {
		tx.c.batch.Out.Confirm()
	}
	return err
}

// spreadAuditedDDL runs on the other shards the DDL that a statement's functions, triggers or DO block have run in s.
// found is what the shard has reported of that code. It also marks the transaction as one that has run DDL. It refuses
// the statement if s is not on the home shard. A statement that has also written rows is not repeated, and is refused
// unless the other shards can do without its DDL.
func (tx *Transaction) spreadAuditedDDL(s *Session, found ddl.Finding) error {
	t := tx.m.topology()
	tx.effects |= bind.Alters
	s.effects |= bind.Alters
	tx.pinned = true
	d, err := tx.ddl.DefineAudited(found, t)
	if d == nil {
		return err
	}
	if tx.replayed.overflowed {
		return errReplayOverflow
	}
	if err := d.LockReferences(t); err != nil {
		return err
	}
	return tx.spread(d, s, t)
}

// auditFailure returns the error that the client is to get for a batch that has failed with err. That is a refusal if a
// user's function, trigger or DO block may have failed because its shard lacks the rows of other shards, and otherwise
// err. If it suspects such code, it rolls the sessions back to the client's last savepoint, or to the start, and then
// asks the shard which tables the code has used.
func (c *Client) auditFailure(err error) error {
	tx := c.tx
	if tx == nil || tx.current == nil || c.task.Gone || !tx.audits.Suspects(err) {
		return err
	}
	defer c.task.Restore(c.task.Shield())
	// This makes freeLocks take the session out of its failed state.
	tx.current.inOwnSavepoint = true
	if !tx.freeLocks() {
		return err
	}
	return tx.audits.AuditFailed(err)
}
