package txn

import (
	"bytes"
	"cmp"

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

// audit is the questions around one statement.
type audit struct {
	tables []byte // the parameter sharded; nil for the home tables
	// defines says that the statement may run DDL, which the other shards then need too. The sidecar waits for the
	// answer, and keeps the statement. Otherwise the shard raises the error by itself, in the statement's round trip.
	defines bool
	hidden  bool // DDL would be of code that has not shown any
	catches bool // see bind.CodeRun
	repeat  exec.Request
}

// audits are those of a transaction's statements, which may be bound long before they run.
type audits struct {
	of   map[audited]*audit
	last *audit // whose mark is the latest thing that any session has run
	// cursors says that audited code has run on the home shard. It may have opened a cursor, which reads at FETCH.
	cursors bool
}

type audited struct {
	session   *Session
	statement *exec.Statement
}

// judgeCode follows Choose. It may add to the route's effects, and returns the placement with the check that the
// verdict relies on. The audit is nil if the statement needs none.
func (r *Router) judgeCode(s *Session, st *exec.Statement, p exec.Placement) (exec.Placement, *audit, error) {
	tx, route, t := r.c.tx, &r.route, r.c.m.topology()
	own, standing := exec.OverrideOf(st.Scanned.Hint), tx.standingOverride()
	if len(t.Shards) == 1 || own.Shard != "" || own.Key == nil && standing.Shard != "" || st.Is(plan.DDL) ||
		route.Effects.Has(bind.NoTransaction) {
		return p, nil, nil
	}
	fetches := tx.audits.cursors && st.Plan.Effects == bind.UsesCursor && r.c.cursors[st.Plan.Name] == ""
	if route.Code.Empty() && !route.CallsUsers && !route.Unknown && !fetches {
		return p, nil, nil
	}
	route.Code.Dynamic = route.Code.Dynamic || fetches
	if route.Code.Dynamic && !route.Sharded && p.Method == plan.NoMethod { // the DDL may be in an argument
		route.Code.Defines = route.Code.Defines || bind.MayDefine(string(st.SQL))
	}
	route.Effects |= route.Code.Effects
	at := exec.CodeSite{
		Home: s.Shard() == t.Home(), Method: p.Method, InBlock: tx.explicit || r.c.batch.Block,
		Hinted: own.Key != nil || standing.Key != nil && route.Target != plan.Home, Lenient: t.Format() < topology.Format3,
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
	a := audit{tables: noTables, defines: p.Method == plan.NoMethod && (route.Code.Defines || st.Plan.IsBlock())}
	switch {
	case verdict.Audit == exec.AuditSharded:
		a.tables = tx.shardedTables()
	case verdict.Audit == exec.AuditHome:
		a.tables = nil
	case !a.defines:
		return p, nil, nil
	}
	a.hidden = !st.Plan.ChangesCatalogs()
	a.catches = route.Code.Catches || st.Plan.IsBlock() && bind.CatchesViolations(string(st.SQL))
	return p, &a, nil
}

// shardedTables returns the parameter for the sharded tables of the home shard.
func (tx *Transaction) shardedTables() []byte {
	oids := cmp.Or(tx.ddl.own, tx.m.Schemas.Current(tx.m.topology()), tx.schema).ShardedOIDs()
	elements := make([][]byte, len(oids))
	for i, oid := range oids {
		elements[i] = wire.Int4(oid)
	}
	return wire.Array(wire.OIDOID, elements)
}

// begin precedes the Bind of every statement. a may be nil.
func (as *audits) begin(s *Session, st *exec.Statement, arguments []byte, a *audit) {
	if as.last = nil; a == nil {
		delete(as.of, audited{s, st})
		return
	}
	if a.defines {
		a.repeat = exec.Request{
			Statement: &wire.Statement{SQL: bytes.Clone(st.SQL), Types: st.Types}, Arguments: bytes.Clone(arguments),
		}
	}
	if as.of == nil {
		as.of = map[audited]*audit{}
	}
	as.of[audited{s, st}], as.last = a, a
	as.cursors = as.cursors || a.tables != nil
	a.mark(s)
}

// arguments returns those of a function whose first parameter is sharded.
func (a *audit) arguments(more ...[]byte) []byte {
	binary := []int16{wire.BinaryFormat}
	return wire.Arguments{Formats: binary, Values: append([][]byte{a.tables}, more...)}.Encode(binary)
}

func (a *audit) mark(s *Session) {
	s.Post(markStatement, a.arguments(wire.Bool(a.defines)))
}

// BeforeExecute precedes each Execute of a client's portal, since other statements may have run after its Bind.
func (s *Session) BeforeExecute(st *exec.Statement) {
	as := &s.client.tx.audits
	a := as.of[audited{s, st}]
	if a != nil && a != as.last {
		a.mark(s)
	}
	as.last = a
}

// end follows a statement, or an Execute of it.
func (as *audits) end(s *Session, st *exec.Statement) error {
	a := as.of[audited{s, st}]
	if a == nil {
		return nil
	}
	held, use := s.HoldCompletion(), backend.Discard
	if held {
		use = backend.Confirm
	}
	if as.last = nil; !a.defines {
		s.Run(judgeUseStatement, a.arguments(wire.Bool(a.hidden)), use)
		return nil
	}
	did, err := a.judgeDefinitions(s)
	if err == nil && (did.shared || did.home) {
		err = s.client.tx.repeatDefinitions(s, a, did)
	}
	if err == nil && held {
		s.client.batch.Out.Confirm()
	}
	return err
}

// deeds is what a statement that may run DDL has changed on a shard.
type deeds struct {
	shared, home bool // definitions that every shard needs, and those of home tables
	wrote        bool // rows
}

func (a *audit) judgeDefinitions(s *Session) (deeds, error) {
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

// repeatDefinitions gives the other shards the DDL that a statement has run in s.
func (tx *Transaction) repeatDefinitions(s *Session, a *audit, did deeds) error {
	t := tx.m.topology()
	tx.effects, s.effects, tx.pinned = tx.effects|bind.Alters, s.effects|bind.Alters, true
	tx.ddl.noteHidden()
	tx.ddl.catches = tx.ddl.catches || a.catches
	switch {
	case s.Shard() != t.Home():
		return sqlerr.Refuse(sqlerr.NotSupported, "Send it without a shard key, or name the shard.",
			"the statement has run DDL on shard %s, which would leave the shards different", s.Shard())
	case did.wrote && (!did.shared || t.HomeOwnsAll()): // the other shards may lack a home table
		return nil
	case did.wrote:
		return errDefinesAndWrites
	case tx.prelude.overflowed:
		return errPreludeOverflow
	}
	d := definer{Transaction: tx, home: s, required: did.shared, numbers: did.shared, remote: bind.Alters}
	d.st = &exec.Statement{Statement: *a.repeat.Statement, Plan: tx.last}
	d.send = func(other *Session) error {
		again := audit{tables: noTables, defines: true}
		again.mark(other)
		cursor, err := other.Send(a.repeat)
		if err != nil {
			return err
		}
		cursor.Ignore()
		if did, err = again.judgeDefinitions(other); err == nil && did.wrote {
			return errDefinesAndWrites
		}
		return err
	}
	if err := d.lockReferences(t, resumeDefinitionStatement); err != nil {
		return err
	}
	return d.spread(t)
}
