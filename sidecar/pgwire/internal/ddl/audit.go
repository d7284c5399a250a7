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
	markStatement             = wire.Own("select ringside.mark($1, $2)")
	judgeUseStatement         = wire.Own("select ringside.judge_use($1, $2)")
	judgeDefinitionsStatement = wire.Own("select shared, home, wrote from ringside.judge_definitions($1)")
	noTables                  = wire.Array[[]byte](wire.OIDOID, nil)
)

// Audit is the questions around one statement.
type Audit struct {
	tables []byte // the parameter sharded; nil for the home tables
	// defines says that the statement may run DDL, which the other shards then need too. The sidecar waits for the
	// answer, and keeps the statement. Otherwise the shard raises the error by itself, in the statement's round trip.
	defines bool
	hidden  bool // DDL would be of code that has not shown any
	catches bool // see bind.CodeRun
	repeat  exec.Request
	// mayMisread says that its code may read one of the tables, and so fail for the lack of other shards' rows.
	mayMisread bool
	// showsDDL says that its code may have DDL, which scans tables too.
	showsDDL bool
	locks    *lockAudit // nil if it needs none
}

// Audits are those of a transaction's statements, which may be bound long before they run.
type Audits struct {
	of   map[audited]*Audit
	last *Audit // whose mark is the latest thing that any session has run
	// cursors says that audited code has run on the home shard.
	cursors bool
	runs    []auditedRun // that may yet fail
	failed  auditedRun   // the last one that has
}

type audited struct {
	session   *backend.Backend
	statement *exec.Statement
}

// NewAudit returns nil if a statement needs none.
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

// shardedTables returns the parameter for the sharded tables of the home shard.
func shardedTables(schema *bind.Schema) []byte {
	return wire.Array(wire.OIDOID, each.Map(schema.ShardedOIDs(), wire.Int4))
}

// MayHaveCursors reports whether audited code may have opened a cursor, which reads at FETCH.
func (as *Audits) MayHaveCursors() bool { return as.cursors }

// Begin precedes the Bind of every statement. a may be nil.
func (as *Audits) Begin(s *backend.Backend, st *exec.Statement, arguments []byte, a *Audit) {
	as.endRun()
	as.last = nil
	if a == nil {
		delete(as.of, audited{s, st})
		return
	}
	if a.defines {
		a.repeat = exec.Request{
			Statement: &wire.Statement{SQL: bytes.Clone(st.SQL), Types: st.Types}, Arguments: bytes.Clone(arguments),
		}
	}
	if as.of == nil {
		as.of = map[audited]*Audit{}
	}
	as.of[audited{s, st}], as.last = a, a
	as.cursors = as.cursors || a.tables != nil
	as.mark(s, a)
}

// arguments returns those of a function whose first parameter is sharded.
func (a *Audit) arguments(more ...[]byte) []byte {
	binary := []int16{wire.BinaryFormat}
	return wire.Arguments{Formats: binary, Values: append([][]byte{a.tables}, more...)}.Encode(binary)
}

func (a *Audit) mark(s *backend.Backend) {
	s.Post(markStatement, a.arguments(wire.Bool(a.defines)))
	a.locks.mark(s)
}

// BeforeExecute precedes each Execute of a client's portal, since other statements may have run after its Bind.
func (as *Audits) BeforeExecute(s *backend.Backend, st *exec.Statement) {
	a := as.of[audited{s, st}]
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
	// Held says that the client's CommandComplete is pending, and that the caller confirms it unless an error follows.
	Held bool

	deeds
	audit   *Audit
	session *backend.Backend
	plan    *plan.Statement
}

// Defined reports whether the statement has run DDL.
func (f Finding) Defined() bool { return f.shared || f.home }

// End follows a statement, or an Execute of it. It waits only if the statement may have run DDL.
func (as *Audits) End(s *backend.Backend, st *exec.Statement) (Finding, error) {
	a := as.of[audited{s, st}]
	if a == nil {
		return Finding{}, nil
	}
	as.last = nil
	as.endRun()
	held := s.HoldCompletion()
	a.locks.judge(s)
	if a.defines {
		did, err := a.judgeDefinitions(s)
		return Finding{Held: held, deeds: did, audit: a, session: s, plan: st.Plan}, err
	}
	use := backend.Discard
	if held {
		use = backend.Confirm
	}
	s.Run(judgeUseStatement, a.arguments(wire.Bool(a.hidden)), use)
	return Finding{}, nil
}

// deeds is what a statement that may run DDL has changed on a shard.
type deeds struct {
	shared, home bool // definitions that every shard needs, and those of home tables
	wrote        bool // rows
}

func (a *Audit) judgeDefinitions(s *backend.Backend) (deeds, error) {
	s.TakeRows()
	s.Run(judgeDefinitionsStatement, a.arguments(), backend.Collect)
	if err := s.Await(); err != nil {
		return deeds{}, err
	}
	row := s.TakeLastRow()
	return deeds{shared: wire.IsTrue(row[0]), home: wire.IsTrue(row[1]), wrote: wire.IsTrue(row[2])}, nil
}

var errDefinesAndWrites = sqlerr.Refuse(sqlerr.NotSupported, "Give the DDL a statement or a DO block of its own.",
	"the statement has changed both definitions, which every shard needs, and rows, so it cannot be repeated on each shard")

// Repeat takes the DDL that code has run, and returns the Definition that the other shards of t need, or nil.
func (c *Change) Repeat(f Finding, t *topology.Topology) (*Definition, error) {
	c.noteHidden(f.audit.catches)
	switch {
	case f.session.Shard() != t.Home():
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Send it without a shard key, or name the shard.",
			"the statement has run DDL on shard %s, which would leave the shards different", f.session.Shard())
	case f.wrote && (!f.shared || t.HomeOwnsAll()): // the other shards may lack a home table
		return nil, nil
	case f.wrote:
		return nil, errDefinesAndWrites
	}
	return &Definition{
		Statement: &exec.Statement{Statement: *f.audit.repeat.Statement, Plan: f.plan}, Required: f.shared,
		change: c, home: f.session, send: f.audit.repeatIn, begin: resumeDefinitionStatement,
		remote: bind.Alters, numbers: f.shared,
	}, nil
}

// repeatIn runs the statement on another shard, where it must change no row.
func (a *Audit) repeatIn(s *backend.Backend) error {
	again := Audit{tables: noTables, defines: true}
	again.mark(s)
	cursor, err := s.Send(a.repeat)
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
