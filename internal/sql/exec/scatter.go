package exec

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// This file runs a SELECT, UPDATE or DELETE on the shards that can have its rows. With a kept plan that takes one round
// trip: the parts are sent while the home shard binds the client's statement, and their rows wait for its answer.

var timesStatement = wire.Own("select pg_catalog.now(), pg_catalog.statement_timestamp()")

// query is what is scattered: the client's statement, or a SELECT inside it.
type query struct {
	text    *syntax.Scanned
	formats []int16 // of the result's columns
	fetch   int     // how many rows the client takes at a time; 0: all
	// result has the columns that the result must have the types of; nil: any.
	result []wire.Column
	// unnarrowed says that a lookup has missed a value, so that the plan runs without their keys.
	unnarrowed bool
}

// scattered is one attempt to run a query.
type scattered struct {
	*Execution
	query
	prepared *prepared
	kept     bool // the plan is from an earlier execution
	agreement

	confinement confinement
	fill        scatter.Fill
	times       wire.Arguments // the client's parameters, and then the times and the keys that the plan uses
	limit       bounds

	sessions []Session  // that run the parts
	saved    *savepoint // from before the attempt; nil: it has none
	asked    []*Cursor  // for each answer that a kept plan rests on
	stamp    *Cursor    // of the home shard's functions, if the plan calls any
	follower *keyFollower
	foundOn  string // see shardWithRows

	columnPortals []string // see bindFinal

	// These are set by start.
	columns []wire.Column
	parts   []*Cursor                    // of each session that is sent the parts
	checks  []*Cursor                    // see sendCheck
	final   *Cursor                      // of the last step of a plan that gathers
	rows    func() (wire.Message, error) // nil after the last; a row is valid until the next call
}

// scatter runs the client's statement.
func (x *Execution) scatter() error {
	s, err := x.startScatter(query{text: &x.statement.Scanned, formats: x.formats, fetch: x.limit, result: x.columns})
	switch {
	case err != nil:
		return err
	case s.prepared.Staged():
		return x.runStages(s.prepared.GenericPlan)
	}
	if err = s.send(); err == nil {
		s.keep()
		s.noteWhereabouts()
	}
	return err
}

// scatterSelect is startScatter for a valid SELECT with the client's parameters.
func (x *Execution) scatterSelect(sql string, formats []int16, result []wire.Column) (*scattered, error) {
	text, err := x.scan(sql)
	if err != nil {
		return nil, err
	}
	return x.startScatter(query{text: text, formats: formats, result: result})
}

// startScatter returns once every shard has passed its check, so that no row has to be taken back. It repeats a query
// that meets a move or a migration, from a savepoint if the batch cannot be repeated.
func (x *Execution) startScatter(q query) (*scattered, error) {
	var attempts sqlerr.Retry
	held, changes := x.holds, keyChanges{began: x.Now()}
	cheapest := byKnownStamps
	for {
		if err := x.reviewGuess(changes.moves); err != nil {
			return nil, err
		}
		s := &scattered{Execution: x, query: q, prepared: x.kept, kept: x.kept != nil, confinement: x.confinement()}
		x.kept, x.holds, s.follower = nil, held, &keyFollower{scattered: s, changes: &changes}
		s.snapshots = cheapest
		again, err := s.follower.repeatsForKeys(s.start())
		switch {
		case again:
			continue
		case err == nil:
			return s, nil
		case s.mustRepeatForStamps(err):
			if err := s.undoForStamps(err); err != nil {
				return nil, err
			}
			cheapest = s.snapshots + 1
			continue
		case errors.Is(err, errElsewhere):
			if err := s.turnToAllShards(); err != nil {
				return nil, err
			}
			continue
		case !x.described.described: // the client's own statement has failed
			return nil, err
		case isOutdated(err) && s.saved != nil && len(s.prepared.Lookups) > 0 && !q.unnarrowed:
			q.unnarrowed, err = true, sqlerr.Conflict(s.home.Shard(), "the keys of a join have changed")
		case isOutdated(err) && s.saved != nil && x.repeats:
			return nil, cmp.Or(s.undo(), errRowsChanged)
		case s.predatesCutOver(err):
			return nil, sqlerr.Conflict(s.home.Shard(), "rows have moved since the transaction's snapshot")
		case sqlerr.IsConflict(err):
			x.shares.failed(s.confinement, x.Now())
		default:
			err = s.replanAfter(ofRewritten(err, s.prepared != nil && s.prepared.Views))
		}
		if !sqlerr.IsConflict(err) || s.saved == nil {
			return nil, err
		}
		if err := x.Sessions.Backoff(&attempts, err, s.undo); err != nil {
			return nil, err
		}
		if x.topology, x.schema, err = x.Sessions.Layout(); err != nil {
			return nil, err
		}
		if q.text == &x.statement.Scanned {
			x.takeDescription(x.described.types, x.described.columns)
			q.formats, q.result, x.kept = x.formats, x.columns, x.plans.find(x.statement, x.planSource())
		}
	}
}

// replanAfter turns an error into a conflict if the plan does not fit the tables, and another one may.
func (s *scattered) replanAfter(err error) error {
	if _, misfit := errors.AsType[misfitError](err); !misfit {
		return err
	}
	s.plans.forget(s.statement, s.prepared)
	if renewed := s.Sessions.RenewSchema(s.schema); !renewed && !s.kept {
		return err
	}
	return sqlerr.Conflict(s.home.Shard(), "a migration has changed what the statement names")
}

func (s *scattered) start() error {
	if !s.kept {
		built, err := s.build(s.text, s.text == &s.statement.Scanned)
		if err != nil {
			return err
		}
		s.prepared = &prepared{GenericPlan: built}
	}
	// Other plans fail by themselves if their result does not fit the client's statement.
	if p := s.prepared; p.Staged() || p.FinalWrites || s.follower.moves() || len(p.Lookups) > 0 && !s.kept {
		if err := s.confirmColumns(p.GenericPlan); err != nil || p.Staged() {
			return err
		}
	}
	s.gathered = s.gathers() && s.method != plan.Insert && s.method != plan.Copy
	steps := []func() error{
		s.lookUp, s.enlistShards, s.completeFill, s.completePlan, s.completeBounds, s.lockBeforeBarrier,
		s.prepareSnapshots, s.sendParts, s.confirmSnapshots, s.confirmParts,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	if err := s.combine(); err != nil {
		return err
	}
	if err := s.follower.followKeys(); err != nil {
		return err
	}
	if s.result != nil && !slices.EqualFunc(s.columns, s.result, sameType) {
		return errOtherTypes
	}
	return s.confirmGuess()
}

// enlistShards takes the sessions, inside a transaction block unless the statement can do without.
func (s *scattered) enlistShards() error {
	p, params := s.prepared, s.params()
	s.limit.rows, s.limit.offset, s.limit.known = p.Bounds(s.text, &params)
	all := s.shardsOfParts(&params)
	readers := all
	if p.FinalReads {
		readers = each.AppendNew(slices.Clip(all), s.home.Shard())
	}
	s.chooseSnapshots(readers)
	mayWrite := p.Volatile || p.UserFunctions // a function may just have been replaced by one that writes
	if !s.kept || mayWrite || !s.limit.known || len(p.Order) > 0 && p.order == nil && !s.limit.few() ||
		s.snapshots == byBarrier {
		s.Sessions.Begin()
	}
	saves := !s.Sessions.Repeatable() || len(p.Lookups) > 0 || s.follower.savesForKeys() || s.repeats ||
		s.savesForGuess() || s.savesForStamps()
	if saves {
		s.Sessions.Begin()
	}
	if err := s.takeSessions(all); err != nil {
		return err
	}
	// Each shard is sent the parts and the parameters, and the home shard the last step too.
	if err := s.Memory.Reserve(memory.Trees, (len(all)+2)*(p.FilledSize(s.text)+len(s.bound.Arguments))); err != nil {
		return err
	}
	if saves || s.snapshots == byBarrier || s.effects.Has(bind.Locks) {
		for _, session := range s.sessions { // before any savepoint or claim
			session.TakeFence(s.topology)
		}
	}
	// The guard sees to the rows that are changed. Of those that are locked, nothing tells the keys.
	if s.effects.Has(bind.Locks) {
		for _, session := range s.sessions {
			session.ClaimUnknown()
		}
	}
	if saves {
		s.saved = save(s.withHome())
	}
	return nil
}

// takeSessions enlists the shards that run the parts, and the home shard if the last step uses tables.
func (s *scattered) takeSessions(all []string) (err error) {
	p, effects := s.prepared, s.effects&(bind.Writes|bind.Locks)
	enlist := s.Sessions.Enlist
	if s.snapshots != unchecked {
		enlist = s.Sessions.EnlistTogether
	}
	switch home := s.home.Shard(); {
	case p.FinalWrites: // its constraints look at rows that no snapshot covers, and the other shards only read
		_, err = s.Sessions.Enlist(effects, home)
		effects = 0
	case p.FinalReads && !slices.Contains(all, home):
		_, err = enlist(0, home)
	}
	if err == nil {
		s.sessions, err = enlist(effects, all...)
	}
	return err
}

func (s *scattered) params() bind.Params {
	return bind.Params{Types: s.arguments.Types, Formats: s.arguments.Formats, Values: s.arguments.Values}
}

// shardsOfParts returns the shards that can have rows of any part, in the order of ShardsWith.
func (s *scattered) shardsOfParts(params *bind.Params) (all []string) {
	if s.guess.Made() {
		return []string{s.home.Shard()}
	}
	whole := ShardsWith(s.topology, s.keys)
	var reader bind.KeyReader
	for i := range s.prepared.Parts {
		reader.Reset(s.text, params, s.dialect.UTF8)
		keys, confined := s.prepared.Parts[i].Keys(&reader, nil)
		switch {
		case !confined:
			all = append(all, whole...)
		case len(keys) == 0:
			all = append(all, whole[0])
		default:
			all = append(all, ShardsWith(s.topology, keys)...)
		}
	}
	return inOrder(s.topology, all)
}

func (s *scattered) withHome() []Session {
	if slices.Contains(s.sessions, s.home) {
		return s.sessions
	}
	return append(slices.Clip(s.sessions), s.home)
}

// completeFill gives the plan's templates what this execution puts into them.
func (s *scattered) completeFill() (err error) {
	if s.fill.Text == nil { // else lookUp has begun it
		if s.fill, s.times, err = s.fillOf(s.prepared.GenericPlan, s.text); err != nil {
			return err
		}
	}
	if s.prepared.SplitsSource {
		s.confinement.check = byFilter
	}
	s.fill.Confine = s.confinement.after(len(s.times.Values))
	return s.refuseHiddenRows()
}

// fillOf returns the literals and the times for a plan, and the client's parameters with those of the times. The times
// are the home shard's, so that they are the same on all shards.
func (x *Execution) fillOf(p *scatter.GenericPlan, text *syntax.Scanned) (f scatter.Fill, a wire.Arguments, _ error) {
	a, f = x.arguments, scatter.Fill{Text: text, ShardClocks: x.shardClocks}
	if x.guess.Made() {
		f.Now, f.StatementTime = "pg_catalog.now()", "pg_catalog.statement_timestamp()"
	} else if p.UsesNow || p.UsesStatementTime {
		row, err := x.rowAtHome(Request{Statement: timesStatement, Arguments: wire.NoArguments})
		if err != nil {
			return f, a, err
		}
		f.Now = a.Add(wire.OIDTimestamptz, wire.BinaryFormat, row[0])
		f.StatementTime = a.Add(wire.OIDTimestamptz, wire.BinaryFormat, row[1])
	}
	return f, a, nil
}

// rowAtHome returns the one row of a request. It sends no Sync, which would end an implicit transaction.
func (x *Execution) rowAtHome(r Request) ([][]byte, error) {
	c, err := x.open(x.home, r)
	if err == nil {
		err = x.awaitHome(func() bool { return c.done })
	}
	if err != nil {
		return nil, err
	}
	return wire.Message(bytes.Clone(c.pop())).Values(nil), nil
}

// completePlan describes the parts of a plan that is new, and keeps it if it is of the client's own statement.
func (s *scattered) completePlan() error {
	if s.kept {
		return nil
	}
	s.stores = s.stores || s.prepared.FinalWrites
	err := s.describeParts()
	// Each execution that stores texts must check the session's settings.
	checks := s.stores && slices.ContainsFunc(s.prepared.parts, func(p partColumns) bool { return p.travel.hasText() })
	if err == nil && s.text == &s.statement.Scanned && !checks && !s.describedAway {
		s.plans.keep(s.statement, s.planSource(), s.described, s.prepared)
	}
	return err
}

func (s *scattered) partSQL(i int) []byte { return s.prepared.Parts[i].SQL.Append(nil, &s.fill) }

// statementOf returns a step of the plan, which sessions keep prepared if the plan allows that. It does so for one
// text, so a comment that differs each time leaves no prepared statements behind.
func (s *scattered) statementOf(sql []byte, types []uint32) *wire.Statement {
	st := &wire.Statement{SQL: sql, Types: types}
	if p := s.prepared; p.text != nil && bytes.Equal(p.text, s.text.Text) {
		st.Named, st.Key = true, wire.KeyOf(sql, types, p.id)
	}
	return st
}

// argumentsOn returns the parameters of the plan's statements in a session.
func (s *scattered) argumentsOn(session Session) wire.Arguments {
	return s.confinement.addTo(s.times, s.shares.of(s.topology, session.Shard()))
}

func (s *scattered) gathers() bool { return s.prepared.Final != nil || s.method == plan.Cursor }

// confirmPlan checks that the plan fits what the home shard has now.
func (s *scattered) confirmPlan() error {
	if s.kept {
		if err := s.confirmKept(); err != nil {
			return err
		}
	}
	return s.confirmFunctions()
}

func (s *scattered) confirmKept() error {
	p, outdated := s.prepared, misfit("", "the statement's plan is out of date")
	if err := s.awaitHome(func() bool { return true }); err != nil {
		return err
	}
	if !s.describesAsKept(p) {
		return outdated
	}
	for i, c := range s.asked {
		was := p.Answers[i]
		if err := s.awaitHome(func() bool { return c.done || was.Kind == scatter.TypeQuestion && c.described }); err != nil {
			return err
		}
		if now := answerOf(was.Question, c); now.Definition != was.Definition || now.Type != was.Type {
			return outdated
		}
	}
	return nil
}

// combine sets the columns and the rows of the result.
func (s *scattered) combine() error {
	switch p := s.prepared; {
	case s.gathers():
		return s.gather()
	case p.SumsCounts:
		s.columns, s.rows = s.parts[0].columns, s.sumCounts()
	case p.Locking == scatter.LockInOrder:
		s.columns, s.rows = s.lockInOrder()
	case p.Locking == scatter.LockInTurn:
		s.columns, s.rows = s.parts[0].columns, s.lockInTurn()
	case len(p.Order) > 0:
		s.columns, s.rows = s.merge()
	default:
		s.columns, s.rows = s.parts[0].columns, s.anyRow(s.parts)
	}
	s.rows = s.limit.page(s.rows)
	return nil
}

// send gives the client rows, until it has all or as many as it has asked for.
func (s *scattered) send() error {
	for !s.full() {
		row, err := s.rows()
		if err != nil {
			return ofRewritten(err, s.prepared.Views)
		}
		if row == nil {
			s.finish(s.tag())
			return nil
		}
		if err := s.emit(row); err != nil {
			return err
		}
	}
	s.resume = s.send
	return nil
}

func (s *scattered) tag() string {
	if s.prepared.FinalWrites {
		return s.final.tag
	}
	if s.gathers() || !s.parts[0].done || strings.HasPrefix(s.parts[0].tag, "SELECT") {
		return "SELECT 0" // portionTag has the number
	}
	sum := each.Sum(s.parts, (*Cursor).count)
	verb, _, _ := strings.Cut(s.parts[0].tag, " ")
	return verb + " " + strconv.FormatInt(sum, 10)
}

// keep makes the attempt a part of the transaction.
func (s *scattered) keep() {
	if s.saved != nil {
		s.saved.releaseLater()
	}
}

// undo takes the sessions back to before the attempt.
func (s *scattered) undo() error {
	_ = s.abandon() // the caller has the first error
	saved := s.saved
	if s.saved = nil; saved == nil {
		return nil
	}
	return saved.rollBack(s.Sessions)
}
