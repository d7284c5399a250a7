package exec

import (
	"fmt"
	"slices"
	"strconv"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
)

// This file has the home shard run the last step of a plan, over the gathered rows of the parts.
//
// If that step reads tables too, its snapshot must agree with those of the parts. A query takes it at Bind, which has
// the rows as parameters, and so follows all work of the other shards. Beside frequent commits a slow query would never
// find the stamps unchanged for so long, and at the barrier it would hold those commits up. So it is then bound
// together with the parts, and later gets each column of the rows from a portal. That is not the usual way, because
// the server has to plan without knowing how many rows will come.

// genericRows is the most rows for which the last step may be a named statement. A generic plan expects ten rows in
// each array, and might join many more by nested loops.
const genericRows = 128

// columnSQL returns an array as often as ringside.gathered fetches it, which is once for each scan of the rows.
const columnSQL = "select $1, pg_catalog.generate_series(1, 2147483647)"

// bindsFinalEarly reports whether the last step is bound together with the parts.
func (s *scattered) bindsFinalEarly() bool {
	return s.prepared.FinalReads && !s.finalSnapshotIsLate() && (s.snapshots > byKnownStamps || s.runsAfterStamps())
}

// bindFinal binds the last step, which takes its snapshot. It runs once sendColumns has given it the rows.
func (s *scattered) bindFinal() (err error) {
	args := s.argumentsOn(s.home)
	lists := make([]string, len(s.prepared.parts))
	for i, part := range s.prepared.parts {
		lists[i] = part.travel.selectList(func(_ int, arrayType uint32) string {
			s.portals++
			name := "ringside_column_" + strconv.FormatUint(s.portals, 10)
			s.columnPortals = append(s.columnPortals, name)
			return fmt.Sprintf("ringside.gathered(%s, %s)",
				args.Add(wire.OIDText, wire.BinaryFormat, []byte(name)), args.Add(arrayType, wire.BinaryFormat, nil))
		})
	}
	s.final, err = s.open(s.home, Request{
		Statement: s.statementOf([]byte(s.finalSQL(lists)), args.Types), Arguments: args.Encode(s.query.formats),
		Fetch: s.fetch, Paused: true, Bound: s.afterSnapshot(s.home),
	})
	return err
}

// sendColumns opens the portals from which the last step of bindFinal gets the rows.
func (s *scattered) sendColumns(parts []*columnArrays) error {
	names := s.columnPortals
	for _, arrays := range parts {
		for column, element := range arrays.elements {
			var a wire.Arguments
			a.Add(arrayOfType[element], wire.BinaryFormat, arrays.array(column))
			r := request(columnSQL, a, nil)
			r.Paused, r.Portal = true, names[0]
			if _, err := s.open(s.home, r); err != nil {
				return err
			}
			names = names[1:]
		}
	}
	return nil
}

// finalSQL returns the last step. lists has for each part the select list of the other shards' rows.
func (s *scattered) finalSQL(lists []string) (final string) {
	// The first arm gives the columns their names and collations, also if it is never run.
	format := "select * from (%s) part where false union all select %s"
	if s.runsPartsInFinal(s.home) && slices.Contains(s.sessions, s.home) {
		format = "with part as materialized (%s) select * from part union all select %s"
	}
	s.fill.Parts = make([]string, len(lists))
	for i, list := range lists {
		s.fill.Parts[i] = fmt.Sprintf(format, s.partSQL(i), list)
	}
	if s.finalOpensBarrier() {
		final = string(s.prepared.OpeningFinal.Append(nil, &s.fill))
	} else if s.prepared.Final != nil {
		final = string(s.prepared.Final.Append(nil, &s.fill))
	}
	if s.method == plan.Cursor {
		final = s.declaration(final)
	}
	return s.commented(final)
}

func (s *scattered) finalOpensBarrier() bool {
	return s.prepared.OpeningFinal != nil && s.barrier != nil
}

// sendFinal sends the last step, with the rows of the parts as parameters.
func (s *scattered) sendFinal(parts []*columnArrays) (err error) {
	args, rows := s.argumentsOn(s.home), 0
	lists := make([]string, len(parts))
	for i, arrays := range parts {
		rows += arrays.rows
		lists[i] = arrays.take(&args)
	}
	r := request(s.finalSQL(lists), args, s.query.formats)
	r.Fetch = s.fetch
	if s.method != plan.Cursor && rows <= genericRows {
		r.Statement = s.statementOf(r.Statement.SQL, args.Types)
	}
	// If the snapshot is late, the barrier stays closed until the step has run, unless that opens it itself. The stamp
	// is compared before too, in case the step fails on rows that do not agree.
	late := s.finalSnapshotIsLate()
	switch {
	case s.finalOpensBarrier():
		r.Bound = func() { s.barrier.Bound(s.home) }
	case s.prepared.FinalReads && (!late || s.comparesStamps()):
		r.Bound = s.afterSnapshot(s.home)
	}
	if s.final, err = s.open(s.home, r); err != nil {
		return err
	}
	switch after := s.afterSnapshot(s.home); {
	case s.finalOpensBarrier():
		s.barrier.Open(s.home)
	case late && after != nil:
		after()
	}
	s.home.Submit()
	if late && s.comparesStamps() { // the comparison is behind the step's rows
		if err := s.Sessions.Settle(s.home); err != nil {
			return err
		}
	}
	return s.confirmSnapshots()
}

// gather reads all rows of the parts, and then has the home shard finish the statement.
func (s *scattered) gather() error {
	parts, err := s.gatherParts()
	switch {
	case err != nil:
	case s.bindsFinalEarly():
		err = s.sendColumns(parts)
	default:
		err = s.sendFinal(parts)
	}
	if err != nil {
		return err
	}
	c := s.final
	if err := s.Sessions.Wait(c.ready); err != nil {
		return err
	}
	s.columns, s.rows = c.columns, func() (wire.Message, error) { return s.next(c) }
	return nil
}
