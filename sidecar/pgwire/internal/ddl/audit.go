package ddl

import (
	"bytes"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// This file deals with the code that a statement makes the server run. exec.JudgeCode refuses what must be proved
// beforehand. The rest is audited: the shard is asked afterwards what the statement has used (sql/48-audit.sql).

var (
	// markStatement makes the shard remember its counters before an audited statement.
	markStatement = wire.Own("select ringside.mark($1, $2)")
	// judgeUseStatement fails if the statement since the mark has used one of the tables $1, or if $2 is true and it
	// has changed a definition.
	judgeUseStatement = wire.Own("select ringside.judge_use($1, $2)")
	// judgeDefinitionsStatement replaces judgeUseStatement after a statement that may run DDL. It also returns what
	// that statement has changed.
	judgeDefinitionsStatement = wire.Own("select shared, home, wrote from ringside.judge_definitions($1)")
	// noTables is the empty array of OIDs, for an audit that forbids no table.
	noTables = wire.Array[[]byte](wire.OIDOID, nil)
)

// Audit describes what a shard is asked before and after one statement, to learn what the statement's code has done.
type Audit struct {
	// tables is the encoded array of the OIDs of the sharded tables, which the code must not use. It may be empty. nil
	// means that the code must not use the home tables instead. The audit's SQL functions take it as their parameter
	// sharded.
	tables []byte
	// defines is true if the statement may run DDL, which the other shards then need too. The sidecar then keeps the
	// statement, and waits for the audit's answer. Otherwise the shard raises any error by itself, in the statement's
	// round trip.
	defines bool
	// hidden is true if the statement itself shows no DDL. Unless defines is set, the audit then fails if its code
	// changes a definition.
	hidden bool
	// catches is true if the statement's code may catch a unique violation.
	catches bool
	// request is a copy of the statement and its arguments, to be run on the other shards if it turns out to have run
	// DDL. It is set only if defines is true.
	request exec.Request
	// mayMisread is true if the statement's code may read one of the forbidden tables, and so may fail for the lack of
	// other shards' rows.
	mayMisread bool
	// showsDDL is true if the text of the statement's code may contain DDL. DDL scans and locks tables too, which the
	// audit must not take for a query.
	showsDDL bool
	// locks is the audit of the locks that the code takes, or nil if the statement needs none.
	locks *lockAudit
}

// Audits holds the audits of one transaction's statements, which may be bound long before they run. The zero value is
// ready for use.
type Audits struct {
	// byStatement maps each statement that is bound in a session, and needs an audit, to that audit.
	byStatement map[audited]*Audit
	// last is the audit whose mark no other statement has followed in any session, so that its statement needs no new
	// mark. It is nil if there is none.
	last *Audit
	// cursors is true if audited code has run on the home shard, where it may have opened a cursor.
	cursors bool
	// runs lists the executions that may still fail because their code lacks other shards' rows.
	runs []auditedRun
	// lastFailed is the most recent audited execution that has failed and must be audited afterwards. It is zero if
	// there is none.
	lastFailed auditedRun
}

// audited identifies a statement that is bound in a session. It is the key under which Audits keeps the statement's
// audit.
type audited struct {
	// session is the session in which the statement is bound.
	session *backend.Backend
	// statement is the client's statement.
	statement *exec.Statement
}

// NewAudit returns the audit for st, or nil if st needs none. code sums up the code that st may run, and verdict says
// which tables and locks that code must not use.
func NewAudit(st *exec.Statement, code *bind.CodeRun, method plan.Method, verdict exec.CodeVerdict, schema *bind.Schema) *Audit {
	a := Audit{tables: noTables, defines: method == plan.NoMethod && (code.Defines || st.Plan.IsBlock())}
	switch {
	case verdict.Audit == exec.AuditSharded:
		a.tables = shardedTables(schema)
	case verdict.Audit == exec.AuditHome:
		a.tables = nil
	case !a.defines && verdict.Locks == 0:
		return nil
	}
	watches := verdict.Audit == exec.AuditSharded || verdict.Audit == exec.AuditHome
	a.mayMisread = watches && (!code.Empty() || st.Plan.IsBlock() || st.Plan.Effects.Has(bind.Executes))
	a.showsDDL = code.Defines || (st.Plan.IsBlock() && bind.MayDefine(string(st.SQL)))
	a.locks = newLockAudit(verdict.Locks, a.showsDDL)
	a.hidden = !st.Plan.ChangesCatalogs()
	a.catches = code.Catches || (st.Plan.IsBlock() && bind.CatchesViolations(string(st.SQL)))
	return &a
}

// shardedTables returns the OIDs of the sharded tables on the home shard, encoded for Audit.tables.
func shardedTables(schema *bind.Schema) []byte {
	return wire.Array(wire.OIDOID, each.Map(schema.ShardedOIDs(), wire.Int4))
}

// MayHaveCursors reports whether audited code may have opened a cursor. Such a cursor reads its tables at FETCH, which
// then needs an audit too.
func (as *Audits) MayHaveCursors() bool { return as.cursors }

// Begin registers a as the audit of st in s, and sends its mark. a is nil if st needs no audit. arguments are those of
// the statement's Bind. Call Begin before the Bind of every statement.
func (as *Audits) Begin(s *backend.Backend, st *exec.Statement, arguments []byte, a *Audit) {
	as.endRun()
	as.last = nil
	if a == nil {
		delete(as.byStatement, audited{s, st})
		return
	}
	if a.defines {
		a.request = exec.Request{
			Statement: &wire.Statement{SQL: bytes.Clone(st.SQL), Types: st.Types}, Arguments: bytes.Clone(arguments),
		}
	}
	if as.byStatement == nil {
		as.byStatement = map[audited]*Audit{}
	}
	as.byStatement[audited{s, st}] = a
	as.last = a
	as.cursors = as.cursors || a.tables != nil
	as.mark(s, a)
}

// arguments encodes the arguments for one of the audit's SQL functions: a.tables, followed by more.
func (a *Audit) arguments(more ...[]byte) []byte {
	binary := []int16{wire.BinaryFormat}
	return wire.Arguments{Formats: binary, Values: append([][]byte{a.tables}, more...)}.Encode(binary)
}

// mark sends s the statements that make the shard remember its counters and locks before the audited statement. It does
// not wait.
func (a *Audit) mark(s *backend.Backend) {
	s.Post(markStatement, a.arguments(wire.Bool(a.defines)))
	a.locks.mark(s)
}

// BeforeExecute sends the mark of st's audit again if other statements have run since the last one. Call it before each
// Execute of a client's portal.
func (as *Audits) BeforeExecute(s *backend.Backend, st *exec.Statement) {
	a := as.byStatement[audited{s, st}]
	if a != as.last {
		as.endRun()
	}
	if a != nil && a != as.last {
		as.mark(s, a)
	}
	as.last = a
}

// Finding is what the audit of a statement has found.
type Finding struct {
	// Held is true if the client's CommandComplete has been held back. The caller must confirm it, unless an error
	// follows.
	Held bool

	statementChanges
	// audit is the audit that has produced the finding.
	audit *Audit
	// session is the session in which the statement has run.
	session *backend.Backend
	// plan is the analysis of the audited statement.
	plan *plan.Statement
}

// Defined reports whether the statement has run DDL.
func (f Finding) Defined() bool { return f.shared || f.home }

// End sends s the audit of st, if st has one. Call it after the statement, or after an Execute of it. It waits for the
// answer only if the statement may have run DDL, and otherwise returns a zero Finding.
func (as *Audits) End(s *backend.Backend, st *exec.Statement) (Finding, error) {
	a := as.byStatement[audited{s, st}]
	if a == nil {
		return Finding{}, nil
	}
	as.last = nil
	as.endRun()
	held := s.HoldCompletion()
	a.locks.judge(s)
	if a.defines {
		did, err := a.judgeDefinitions(s)
		return Finding{Held: held, statementChanges: did, audit: a, session: s, plan: st.Plan}, err
	}
	use := backend.Discard
	if held {
		use = backend.Confirm
	}
	s.Run(judgeUseStatement, a.arguments(wire.Bool(a.hidden)), use)
	return Finding{}, nil
}

// statementChanges says what a statement that may run DDL has changed on a shard.
type statementChanges struct {
	// shared is true if the statement has changed definitions that every shard needs.
	shared bool
	// home is true if the statement has changed the definitions of home tables.
	home bool
	// wrote is true if the statement has changed rows.
	wrote bool
}

// judgeDefinitions asks s what the statement since the mark has changed, and waits for the answer. It fails if the
// statement has used one of the forbidden tables.
func (a *Audit) judgeDefinitions(s *backend.Backend) (statementChanges, error) {
	s.TakeRows()
	s.Run(judgeDefinitionsStatement, a.arguments(), backend.Collect)
	if err := s.Await(); err != nil {
		return statementChanges{}, err
	}
	row := s.TakeLastRow()
	return statementChanges{shared: wire.IsTrue(row[0]), home: wire.IsTrue(row[1]), wrote: wire.IsTrue(row[2])}, nil
}

// errDefinesAndWrites refuses a statement whose DDL every shard needs, but which also writes rows.
var errDefinesAndWrites = sqlerr.Refuse(sqlerr.NotSupported, "Give the DDL a statement or a DO block of its own.",
	"the statement has changed both definitions, which every shard needs, and rows, so it cannot be repeated on each shard")

// DefineAudited records the DDL that an audit has found inside code. It returns the Definition that runs the same
// statement on the other shards of t, or nil if they are not to run it. It refuses DDL that has run on another shard
// than the home shard, and may refuse DDL that comes with writes.
func (c *Change) DefineAudited(f Finding, t *topology.Topology) (*Definition, error) {
	c.noteInCode(f.audit.catches)
	switch {
	case f.session.Shard() != t.Home():
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Send it without a shard key, or name the shard.",
			"the statement has run DDL on shard %s, which would leave the shards different", f.session.Shard())
	case f.wrote && (!f.shared || t.HomeOwnsAll()): // The other shards may do without a home table.
		return nil, nil
	case f.wrote:
		return nil, errDefinesAndWrites
	}
	return &Definition{
		Statement: &exec.Statement{Statement: *f.audit.request.Statement, Plan: f.plan}, Required: f.shared,
		change: c, home: f.session, send: f.audit.runOnOtherShard, begin: resumeDefinitionStatement,
		remoteEffects: bind.Alters, mayFillSharded: f.shared,
	}, nil
}

// runOnOtherShard runs the audited statement in s, a session on another shard. It fails if the statement changes rows
// there.
func (a *Audit) runOnOtherShard(s *backend.Backend) error {
	again := Audit{tables: noTables, defines: true}
	again.mark(s)
	cursor, err := s.Send(a.request)
	if err != nil {
		return err
	}
	cursor.Ignore()
	did, err := again.judgeDefinitions(s)
	if err == nil && did.wrote {
		return errDefinesAndWrites
	}
	return err
}
