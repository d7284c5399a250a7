package exec

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file sends the parts of a plan. Under READ COMMITTED each statement has a snapshot of its own, so a shard gets
// all parts as one statement. Otherwise:
//
//  1. The first part sums a column.
//  2. A transaction moves money from that column to another one, and commits.
//  3. The second part sums the other column, and the money counts twice.
//
// For the same reason the home shard runs its parts within the last step, if that reads tables too.

// maxColumns is what a server allows in a select list.
const maxColumns = 1664

func (s *scattered) runsPartsInFinal(session Session) bool {
	return session == s.home && s.prepared.FinalReads
}

// sendParts sends each session all that it runs before the rows are combined, as one implicit transaction.
func (s *scattered) sendParts() error {
	p := s.prepared
	if s.kept {
		for _, a := range p.Answers {
			c, err := s.ask(a.Question, s.text)
			if err != nil {
				return err
			}
			s.asked = append(s.asked, c)
		}
	}
	if err := s.askFunctionStamp(); err != nil {
		return err
	}
	if len(s.columnsOfParts()) > maxColumns {
		return sqlerr.Refuse(sqlerr.NotSupported, "Split the query.",
			"the statement needs several shards, and more than %d of their columns in one place", maxColumns)
	}
	if s.bindsFinalEarly() {
		if err := s.bindFinal(); err != nil {
			return err
		}
	}
	r, formats := s.requestOfParts()
	r.Paused = r.Paused || s.runsAfterStamps()
	ends := s.text == &s.statement.Scanned && !s.gathers() && !s.follower.moves() && r.Fetch == 0 && !r.Paused
	atOnce := len(s.sessions)
	if s.writesInTurn() {
		atOnce = 1
	}
	for _, session := range s.sessions[:atOnce] {
		if err := s.sendPartsTo(session, r, formats); err != nil {
			return err
		}
		s.submitPart(session, ends)
	}
	if !slices.Contains(s.sessions, s.home) {
		s.submitPart(s.home, ends)
	}
	if err := s.confirmPlan(); err != nil {
		return err
	}
	for _, session := range s.sessions[atOnce:] {
		if err := s.awaitLocks(s.parts[len(s.parts)-1]); err != nil {
			return err
		}
		if err := s.sendPartsTo(session, r, formats); err != nil {
			return err
		}
		s.submitPart(session, ends)
	}
	return nil
}

// submitPart has a shard answer. ends says that the shard will then have run all of the client's statement.
func (s *scattered) submitPart(session Session, ends bool) {
	switch {
	case session == s.home && s.gathers():
		session.Flush() // the last step belongs to the same transaction
	case ends && s.effects.Has(bind.Writes) && s.sink == nil && !s.guess.Made():
		session.AskWrote()
	default:
		session.Submit()
	}
}

func (s *scattered) sendPartsTo(session Session, r Request, formats []int16) error {
	if r.Paused || s.runsPartsInFinal(session) {
		if err := s.sendCheck(session); err != nil || s.runsPartsInFinal(session) {
			return err
		}
	}
	if err := s.follower.askStamps(session); err != nil {
		return err
	}
	r.Arguments = s.partArgumentsOn(session).Encode(formats)
	r.Bound = s.afterSnapshot(session)
	opensItself := s.barrier != nil && s.prepared.Writes
	if opensItself {
		r.Bound = func() { s.barrier.Bound(session) }
	}
	if s.prepared.Locking == scatter.LockInOrder {
		s.expectRows(session, &r)
	}
	c, err := s.open(session, r)
	if err != nil {
		return err
	}
	if s.parts = append(s.parts, c); opensItself {
		s.barrier.Open(session)
	}
	if s.prepared.Writes || r.Fetch == 0 && !r.Paused { // the part has then changed or locked all its rows
		return s.follower.askStamps(session)
	}
	return nil
}

// sendCheck asks a shard that runs its parts late whether it will pass their check, so that the attempt can be repeated
// before the client has rows. The parts have the check too, for their own snapshot.
func (s *scattered) sendCheck(session Session) error {
	args := s.argumentsOn(session)
	st := s.statementOf([]byte("select "+s.confinement.checkSQL(len(s.times.Values))), args.Types)
	c, err := s.open(session, Request{Statement: st, Arguments: args.Encode(nil)})
	s.checks = append(s.checks, c)
	return err
}

// requestOfParts returns the request without its arguments, and the formats of its columns.
func (s *scattered) requestOfParts() (r Request, formats []int16) {
	p := s.prepared
	if len(p.Parts) == 0 {
		return r, nil
	}
	sql := s.sqlOfParts()
	r.Statement = s.statementOf(s.comments.AppendTo(sql), s.argumentsOn(s.home).Types)
	r.Paused = s.readsInTurn()
	switch {
	case s.gathers():
		return r, travelFormats(p.parts)
	case p.SumsCounts, s.follower.moves():
		return r, []int16{wire.BinaryFormat}
	case p.Locking == scatter.LockInTurn:
		r.Paused = true
		return r, s.query.formats
	case len(p.Order) == 0:
		r.Fetch = s.fetch
		return r, s.query.formats
	case p.Locking == scatter.LockInOrder:
		r.Fetch = scatter.LockWindow
		formats = wire.EachFormat(s.query.formats, s.lockedColumns())
		return r, slices.Concat(formats, []int16{wire.BinaryFormat, wire.BinaryFormat}, p.parts[0].travel.formats)
	case s.limit.few(): // a server uses no parallel workers for a portal that is fetched in portions
	case p.order == nil:
		r.Fetch = mergeWindow // the home shard's session must be free in between
	default:
		r.Fetch = s.fetch
	}
	part := p.parts[0]
	return r, append(wire.EachFormat(s.query.formats, len(part.columns)-len(p.Order)), part.travel.formats...)
}

func (s *scattered) sqlOfParts() []byte {
	p := s.prepared
	if len(p.Parts) > 1 {
		queries, columns := make([]string, len(p.Parts)), make([]int, len(p.Parts))
		for i := range p.Parts {
			queries[i], columns[i] = string(s.partSQL(i)), len(p.parts[i].columns)
		}
		sql, _ := unite(queries, columns, 0)
		return []byte(sql)
	}
	part := p.Parts[0].SQL
	if s.follower.moves() {
		part = p.Rekey.Select
	}
	if s.barrier == nil || !p.Writes {
		return part.Append(nil, &s.fill)
	}
	// A write takes its snapshot at Execute, and must not wait for a row while the barrier is closed. So it opens the
	// barrier itself, by a condition that the server evaluates once, before the first row.
	fill := s.fill
	fill.Confine = func(key, vnode string) string {
		return "(select ringside.open_barrier()) and " + s.fill.Confine(key, vnode)
	}
	return part.Append(nil, &fill)
}

// unite returns one query for some that have so many columns, and of which the first has a number. Each row has the
// number of its query, and then the columns of all of them, of which those of the others are NULL. A NULL takes the
// other arm's type only in a union of two.
func unite(queries []string, columns []int, first int) (sql string, all int) {
	if len(queries) == 1 {
		return fmt.Sprintf("select %d, * from (%s) part", first, queries[0]), columns[0]
	}
	half := len(queries) / 2
	left, l := unite(queries[:half], columns[:half], first)
	right, r := unite(queries[half:], columns[half:], first+half)
	names := strings.Join(columnNames(r), ", ")
	return fmt.Sprintf("select *%s from (%s) l union all select n%s, %s from (%s) r (n, %[4]s)",
		strings.Repeat(", null", r), left, strings.Repeat(", null", l), names, right), l + r
}

// columnsOfParts returns the columns that the home shard has described, or nil if it was not asked.
func (s *scattered) columnsOfParts() []wire.Column {
	parts := s.prepared.parts
	switch len(parts) {
	case 0:
		return nil
	case 1:
		return parts[0].columns
	}
	columns := []wire.Column{{OID: wire.OIDInt4}}
	for _, part := range parts {
		columns = append(columns, part.columns...)
	}
	return columns
}

// confirmParts waits until every shard has passed its check.
func (s *scattered) confirmParts() error {
	for _, c := range s.checks {
		if err := s.Sessions.Wait(c.ready); err != nil {
			return err
		}
	}
	if s.runsAfterStamps() && s.prepared.Locking == scatter.LockAtOnce {
		for _, c := range s.parts {
			c.execute()
		}
	}
	for i, c := range s.parts {
		if i > 0 && s.readsInTurn() {
			if err := s.awaitLocks(s.parts[i-1]); err != nil {
				return err
			}
		}
		answered := c.ready
		if s.prepared.Locking == scatter.LockInTurn {
			answered = func() bool { return c.described }
		}
		if err := s.Sessions.Wait(answered); err != nil {
			return err
		}
		if err := sameColumns(s.parts[0].shard, s.parts[0].columns, c); err != nil {
			return err
		}
	}
	if columns := s.columnsOfParts(); columns != nil && len(s.parts) > 0 {
		return sameColumns(s.home.Shard(), columns, s.parts[0])
	}
	return nil
}
