package exec

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
	"ringside/sidecar/topology"
)

// This file asks one shard first, for a kept plan that has a scatter.UniqueKey. That shard takes the home shard's
// place: it binds the client's statement, and runs the plan's part, with the check of its share. If it finds a row, no
// other shard has one. If it finds none, the statement begins anew on all shards.

var (
	errElsewhere = errors.New("the shard that was asked first lacks the row")

	mayReadStatement = wire.Own(`select pg_catalog.has_table_privilege(
	pg_catalog.to_regclass(pg_catalog.convert_from($1, 'UTF8'))::pg_catalog.oid, 'select') is true`)
)

// Guess says that Placement.Shard is asked first. The zero value says that it is not.
type Guess struct {
	// Alone says that the statement is all of its transaction, so that a wrong guess can give its session back.
	Alone bool

	plan     *prepared
	topology *topology.Topology
}

// Made reports whether there is a guess.
func (g Guess) Made() bool { return g.plan != nil }

// Sought is a statement that is placed with the method Scatter, in a transaction at READ COMMITTED.
type Sought struct {
	Statement *Statement
	Params    *bind.Params
	Schema    *bind.Schema
	Path      []string
	Parsing   string // see Call
	Unique    *unique.Scope

	LastShard  string // the guess for a row that is not remembered; empty: there is none
	HasWritten bool   // the transaction may have
	HasOthers  bool   // it may have other statements
}

// MayGuess reports whether a statement that is routed and placed so can run on a shard in vain, and leave no trace.
func MayGuess(r *plan.Route, p Placement) bool {
	onlyRows := r.Effects&^(bind.Writes|bind.Locks) == 0 && r.Draws.None()
	return p.Method == plan.Scatter && len(p.Keys) == 0 && onlyRows
}

// Guess returns the shard to ask first for a statement, if there is one.
func (s *Shared) Guess(q Sought) (shard string, _ Guess) {
	st := q.Statement
	p := s.plans.find(st, planSource{schema: q.Schema, path: q.Path, parsing: q.Parsing, declared: st.Types})
	if p == nil || !AsksOneShard(p.GenericPlan, p.types, q.Unique) {
		return "", Guess{}
	}
	t, children := q.Unique.Topology, p.Unique.Children
	mayHaveOrphans := children != nil && children.Deferrable && q.HasWritten
	if mayHaveOrphans || q.HasOthers && p.Parts[0].SharesClock() {
		return "", Guess{}
	}
	shard = cmp.Or(s.whereabouts.find(t, s.whereabouts.hashOf(p.Unique, &st.Scanned, q.Params)), q.LastShard)
	if !OwnsRows(t, shard) {
		return "", Guess{}
	}
	return shard, Guess{plan: p, topology: t}
}

// AsksOneShard reports whether a plan can be sent to one shard first. types are those of its parameters. scope is nil
// where no constraint holds across shards.
func AsksOneShard(p *scatter.GenericPlan, types []uint32, scope *unique.Scope) bool {
	k := p.Unique
	return k != nil && k.Takes(types) && scope != nil && !scope.Excepts(k.Index) && !scope.Excepts(k.Table)
}

// OnOneShard reports whether the shard that was asked first has had the whole answer.
func (x *Execution) OnOneShard() bool { return x.guess.Made() }

// reviewGuess precedes an attempt. It turns to all shards unless the guess still stands. moves says that the statement
// takes rows to another shard.
func (x *Execution) reviewGuess(moves bool) error {
	g := x.guess
	if !g.Made() {
		return nil
	}
	// During a move, a shard may have a copy of a parent whose children count on another.
	mayHaveCopies := g.plan.Unique.Children != nil && x.confinement().check == byFilter
	if x.kept == g.plan && x.topology == g.topology && !moves && !mayHaveCopies {
		return nil
	}
	return x.dropGuess()
}

// dropGuess gives the execution its session on the home shard. The guessed shard must have changed no row.
func (x *Execution) dropGuess() error {
	if err := x.awaitHome(func() bool { return true }); err != nil {
		return err
	}
	x.Close()
	home, err := x.Sessions.TurnHome(x.guess.Alone)
	if err == nil {
		x.home, x.guess, x.lacksHomeLocks = home, Guess{}, true
	}
	return err
}

// savesForGuess reports whether the attempt needs a savepoint, in case it finds no row.
func (s *scattered) savesForGuess() bool { return s.guess.Made() && s.prepared.Unique.RunsTriggers }

// turnToAllShards follows errElsewhere, and leaves the plan for the next attempt.
func (s *scattered) turnToAllShards() error {
	if !s.savesForGuess() {
		s.keep()
	} else if err := s.undo(); err != nil {
		return err
	}
	s.Execution.kept = s.prepared
	return s.dropGuess()
}

// confirmGuess is the last step of an attempt. It returns errElsewhere if other shards may have rows.
func (s *scattered) confirmGuess() error {
	if !s.guess.Made() {
		return nil
	}
	rows := s.rows
	first, err := rows()
	if err != nil {
		return err
	}
	s.rows = func() (wire.Message, error) {
		if first != nil {
			s.rows = rows
		}
		return first, nil
	}
	if s.shardWithRows() != "" {
		return nil
	}
	if none, err := s.hasChildlessParent(); err != nil || !none {
		return cmp.Or(err, errElsewhere)
	}
	s.foundOn = s.home.Shard()
	return nil
}

// hasChildlessParent reports whether the guessed shard, in one snapshot, has the parent and none of the rows.
func (s *scattered) hasChildlessParent() (bool, error) {
	children := s.prepared.Unique.Children
	if children == nil || children.NoneSQL == nil {
		return false, nil
	}
	allowed, err := s.rowAtHome(Request{Statement: mayReadStatement, Arguments: wire.BinaryArguments([]byte(children.Parent))})
	if err != nil || !wire.IsTrue(allowed[0]) {
		return false, err
	}
	args := s.argumentsOn(s.home)
	st := s.statementOf(children.NoneSQL.Append(nil, &s.fill), args.Types)
	c, err := s.submit(s.home, Request{Statement: st, Arguments: args.Encode(nil)})
	if err == nil {
		err = s.Sessions.Wait(c.ready)
	}
	return err == nil && c.hadRows, err
}

// shardWithRows returns a shard whose part is known to have found a row, or "".
func (s *scattered) shardWithRows() string {
	p := s.prepared
	if s.foundOn != "" || p.SumsCounts || p.Locking == scatter.LockInOrder { // these parts have rows in any case
		return s.foundOn
	}
	if c, found := each.Find(s.parts, func(c *Cursor) bool { return c.hadRows || p.Writes && c.count() > 0 }); found {
		return c.shard
	}
	return ""
}

// noteWhereabouts follows the client's statement, and improves the next guesses.
func (s *scattered) noteWhereabouts() {
	if s.prepared.Unique == nil || s.sink != nil {
		return
	}
	if shard := s.shardWithRows(); shard != "" {
		params := s.params()
		s.whereabouts.note(s.topology, s.whereabouts.hashOf(s.prepared.Unique, s.text, &params), shard)
		s.Sessions.FoundOn(shard)
	}
}

// describesAsKept reports whether a server has described the client's statement as the home shard did for a kept plan.
// Only the home shard has the same OIDs of tables.
func (x *Execution) describesAsKept(p *prepared) bool {
	if !slices.Equal(x.described.types, p.types) {
		return false
	}
	if x.describedAway {
		return bytes.Equal(wire.WithoutTables(x.described.description), wire.WithoutTables(p.result))
	}
	return bytes.Equal(x.described.description, p.result)
}
