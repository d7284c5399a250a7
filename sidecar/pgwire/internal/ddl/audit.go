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
	// tables says which tables the statement's functions, triggers and DO block must not use. It is the encoded array
	// of the sharded tables' OIDs, an empty array to forbid no table, or nil to forbid the home tables. The SQL
	// functions that check the statement take it as their parameter sharded.
	tables []byte
	// defines is true if the statement may run DDL, which the other shards then need too. The sidecar then keeps the
	// statement, and waits for the shard's report of what it has changed. Otherwise the shard raises any error by
	// itself, in the statement's round trip.
	defines bool
	// hidden is true if the statement itself shows no DDL. Unless defines is set, the statement then fails if a
	// function or trigger that it runs changes a definition.
	hidden bool
	// catches is true if a function, trigger or DO block that the statement runs may catch a unique violation.
	catches bool
	// request is a copy of the statement and its arguments, to be run on the other shards if it turns out to have run
	// DDL. It is set only if defines is true.
	request exec.Request
	// mayMisread is true if a function or other code that the statement runs may read a table whose rows this shard
	// does not have in full, and so may fail for the lack of other shards' rows.
	mayMisread bool
	// showsDDL is true if the text of a function or DO block that the statement runs may contain DDL. The statement's
	// scans before a failure may then be those of the DDL, and so prove no forbidden use.
	showsDDL bool
	// locks fails the statement if its functions have locked a sharded table, or rows of a reference table, on one
	// shard only, which would not block the other shards' writers. It is nil if the statement needs no such check.
	locks *lockAudit
}

// Audits holds the audits of one transaction's statements, which may be bound long before they run. The zero value is
// ready for use.
type Audits struct {
	// byStatement maps each statement that is bound in a session, and needs an audit, to that audit: the check, after
	// the statement, of which tables its functions have used and whether they have run DDL.
	byStatement map[audited]*Audit
	// last is the audit, or check of a statement's effects, for which a shard has most recently saved its counts of
	// table scans and changed rows. They need not be saved again before that statement executes. It is nil if there is
	// none, after End, or if another statement has followed in any session.
	last *Audit
	// cursors is true once the transaction has bound an audited statement, whose functions may have opened a cursor. An
	// audit that forbids the home tables, as on another shard, does not count.
	cursors bool
	// runs lists the executions of statements that may still fail because a function that they run sees only one
	// shard's rows. NoteError matches errors against them.
	runs []auditedRun
	// lastFailed is the most recent execution that has failed, perhaps because a function saw only one shard's rows.
	// AuditFailed checks which tables it has used. It is zero if there is none.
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
	a.locks = newLockAudit(verdict.Locks)
	a.hidden = !st.Plan.ChangesCatalogs()
	a.catches = code.Catches || (st.Plan.IsBlock() && bind.CatchesViolations(string(st.SQL)))
	return &a
}

// shardedTables returns the OIDs of the sharded tables on the home shard, encoded for Audit.tables.
func shardedTables(schema *bind.Schema) []byte {
	return wire.Array(wire.OIDOID, each.Map(schema.ShardedOIDs(), wire.Int4))
}

// MayHaveCursors reports whether a function whose use of tables had to be checked may have opened a cursor. Such a
// cursor reads its tables at FETCH, which then needs the same check.
func (as *Audits) MayHaveCursors() bool { return as.cursors }

// Begin registers a as the audit of st in s: the check, after st, of which tables its functions have used and whether
// they have run DDL. It has the shard save its counts of table scans and changed rows, to compare them after st. a is
// nil if st needs no audit. arguments is the encoded parameters of the statement's Bind, kept in case st must be
// repeated on the other shards. Call Begin before the Bind of every statement.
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

// arguments encodes the arguments for one of the SQL functions that check a statement's use of tables: the forbidden
// tables in a.tables, followed by more.
func (a *Audit) arguments(more ...[]byte) []byte {
	binary := []int16{wire.BinaryFormat}
	return wire.Arguments{Formats: binary, Values: append([][]byte{a.tables}, more...)}.Encode(binary)
}

// mark has the session s save its counts of table scans and changed rows, and its locks if those are checked too. A
// comparison after the client's next statement then shows what that statement has used. mark does not wait.
func (a *Audit) mark(s *backend.Backend) {
	s.Post(markStatement, a.arguments(wire.Bool(a.defines)))
	a.locks.mark(s)
}

// BeforeExecute has the session s save its counts of table scans and changed rows again, if st's use of tables is to be
// checked and other statements have run since the counts were saved. Call it before each Execute of a client's portal.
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
	// Held is true if the statement's CommandComplete has been withheld from the client, since the statement may yet be
	// refused. Unless an error follows, the caller must release the message with Confirm on the client's output.
	Held bool

	// statementChanges says whether the statement has changed definitions or rows on its shard.
	statementChanges
	// locks are the table locks that the statement has taken, and that the other shards must take too.
	locks tableLocks
	// audit is the check of the statement's effects that has produced the finding. It holds a copy of the statement for
	// the other shards.
	audit *Audit
	// session is the session in which the statement has run.
	session *backend.Backend
	// plan is the analysis of the audited statement.
	plan *plan.Statement
}

// Defined reports whether the statement has run DDL.
func (f Finding) Defined() bool { return f.shared || f.home }

// End has the shard of s fail st if its functions have used a table or taken a lock for which one shard is not enough,
// or have run DDL that was not expected. It does nothing unless Begin has registered that check. Call it after the
// statement, or after an Execute of it. If DDL was expected (Audit.defines), End waits, and returns what st has
// changed. Otherwise it returns a zero Finding at once, and the shard raises any error itself.
func (as *Audits) End(s *backend.Backend, st *exec.Statement) (Finding, error) {
	a := as.byStatement[audited{s, st}]
	if a == nil {
		return Finding{}, nil
	}
	as.last = nil
	as.endRun()
	held := s.HoldCompletion()
	if a.defines {
		found := Finding{Held: held, locks: a.locks.judgeRows(s), audit: a, session: s, plan: st.Plan}
		var err error
		if found.statementChanges, err = a.judgeDefinitions(s); err == nil && !found.Defined() {
			err = found.locks.refuse()
		}
		return found, err
	}
	a.locks.judge(s)
	use := backend.Discard
	if held {
		use = backend.Confirm
	}
	s.Run(judgeUseStatement, a.arguments(wire.Bool(a.hidden)), use)
	return Finding{}, nil
}

// statementChanges says what a statement that may run DDL has changed on a shard.
type statementChanges struct {
	// shared is true if the statement has changed definitions that every shard needs: those of sharded tables,
	// reference tables, functions or types.
	shared bool
	// home is true if the statement has changed the definition of a home table, or of an object such as a schema, a role
	// or an extension. Functions, types and the tables that every shard has do not count.
	home bool
	// wrote is true if the statement has changed rows of a table that is not temporary.
	wrote bool
}

// judgeDefinitions asks s whether the client's statement that has just run there has changed definitions or rows, and
// waits for the answer. It fails if the statement has used a table that a.tables forbids, one whose rows the shard does
// not have in full. A scan by the DDL itself does not count. Audit.mark must have preceded the statement.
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

// DefineAudited records the DDL that a function or DO block has run, as the shard has reported in f. It returns the
// Definition that runs the same statement on the other shards of t. It refuses DDL that has run on another shard than
// the home shard. A statement that has also written rows cannot be repeated. The result is then nil if the DDL concerns
// only home tables or the home shard has all rows, and otherwise a refusal.
func (c *Change) DefineAudited(f Finding, t *topology.Topology) (*Definition, error) {
	c.noteInCode(f.audit.catches)
	switch {
	case f.session.Shard() != t.Home():
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Send it without a shard key, or name the shard.",
			"the statement has run DDL on shard %s, which would leave the shards different", f.session.Shard())
	case f.wrote && (!f.shared || t.HomeOwnsAll()): // The other shards may do without a home table.
		return nil, f.locks.refuse()
	case f.wrote:
		return nil, errDefinesAndWrites
	}
	return &Definition{
		Statement: &exec.Statement{Statement: *f.audit.request.Statement, Plan: f.plan},
		Required:  f.shared || f.locks.exist(), change: c, home: f.session, send: f.runOnOtherShard,
		begin: resumeDefinitionStatement, remoteEffects: bind.Alters, mayFillSharded: f.shared,
	}, nil
}

// runOnOtherShard repeats in s, a session on another shard, the statement whose functions have run DDL on the home
// shard. It fails if the statement changes rows there, or does not take the table locks that it has taken at home.
func (f Finding) runOnOtherShard(s *backend.Backend) error {
	again := Audit{tables: noTables, defines: true}
	again.mark(s)
	cursor, err := s.Send(f.audit.request)
	if err != nil {
		return err
	}
	cursor.Ignore()
	f.locks.require(s)
	did, err := again.judgeDefinitions(s)
	if err == nil && did.wrote {
		return errDefinesAndWrites
	}
	return err
}
