package exec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

var (
	savepointStatement = wire.Own("savepoint ringside_scatter")
	releaseStatement   = wire.Own("release ringside_scatter")
)

// scattered is one attempt to run the plan of a statement on the shards that can have its rows.
type scattered struct {
	*Execution
	plan     *scatter.Plan
	formats  []int16   // of the result's columns
	sessions []Session // that run the parts
	saved    []Session // that have a savepoint from before the attempt

	// These are set by start.
	columns []wire.Column
	parts   []*Cursor                    // whose rows are streamed
	rows    func() (wire.Message, error) // nil after the last; a row is valid until the next call
}

// scatter runs SELECT, UPDATE or DELETE.
func (x *Execution) scatter() error {
	s, err := x.startScatter(string(x.statement.Scanned.Text), x.formats, x.limit)
	if err != nil {
		return err
	}
	if !slices.EqualFunc(s.columns, x.columns, sameType) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Cast the columns of the result to the types that you want.",
			"the statement needs several shards, and its result would have other types")
	}
	if err := s.send(); err != nil {
		return err
	}
	s.keep()
	return nil
}

// sameType compares columns of different shards, on which the types of users have different OIDs.
func sameType(a, b wire.Column) bool {
	return min(a.OID, wire.FirstUserOID) == min(b.OID, wire.FirstUserOID)
}

// selectAll runs a valid SELECT with the client's parameters across the shards, and returns all its rows.
func (x *Execution) selectAll(sql string, formats []int16) (columns []wire.Column, rows []wire.Message, err error) {
	s, err := x.startScatter(sql, formats, 0)
	for size := 0; err == nil; {
		var row wire.Message
		if row, err = s.rows(); err == nil && row == nil {
			s.keep()
			return s.columns, rows, nil
		}
		if rows, size = append(rows, bytes.Clone(row)), size+len(row); size > maxGathered {
			err = errTooManyRows
		}
	}
	return nil, nil, err
}

// send gives the client rows, until it has all or as many as it has asked for.
func (s *scattered) send() error {
	for !s.full() {
		row, err := s.rows()
		if err != nil {
			return ofRewritten(err, s.plan.Views)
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
	if len(s.parts) == 0 || !s.parts[0].done || strings.HasPrefix(s.parts[0].tag, "SELECT") {
		return "SELECT 0" // portionTag has the number
	}
	var sum int64
	for _, c := range s.parts {
		sum += c.count()
	}
	verb, _, _ := strings.Cut(s.parts[0].tag, " ")
	return verb + " " + strconv.FormatInt(sum, 10)
}

// startScatter returns once every shard has passed its check, so that no row has to be taken back. It repeats a
// statement that meets a move, from a savepoint if the batch cannot be repeated. fetch is how many rows the client
// takes at a time; 0: all.
func (x *Execution) startScatter(sql string, formats []int16, fetch int) (*scattered, error) {
	var attempts sqlerr.Retry
	for {
		s := &scattered{Execution: x, formats: formats}
		var err error
		if s.plan, err = x.planScatter(sql, x.confinement().condition); err != nil {
			return nil, err
		}
		if err = s.enlistShards(); err != nil {
			return nil, err
		}
		if err = s.start(fetch); !sqlerr.IsConflict(err) {
			return s, ofRewritten(err, s.plan.Views)
		}
		if x.expectMove(); s.saved == nil {
			return nil, err
		}
		if err := x.Sessions.Backoff(&attempts, err, s.undo); err != nil {
			return nil, err
		}
		if x.topology, x.schema, err = x.Sessions.Layout(); err != nil {
			return nil, err
		}
	}
}

func (s *scattered) enlistShards() (err error) {
	if s.sessions, err = s.enlist(ShardsWith(s.topology, s.keys)...); err != nil {
		return err
	}
	// The guard sees to the rows that are changed. Of those that are locked, nothing tells the keys.
	if s.statement.Plan.Effects.Has(bind.Locks) {
		for _, session := range s.sessions {
			session.ClaimUnknown()
		}
	}
	if s.Sessions.Repeatable() {
		return nil
	}
	if s.saved = s.sessions; !slices.Contains(s.saved, s.home) {
		s.saved = append(slices.Clip(s.saved), s.home)
	}
	for _, session := range s.saved {
		session.Post(savepointStatement, wire.NoArguments)
	}
	return nil
}

// keep makes the attempt a part of the transaction.
func (s *scattered) keep() {
	for _, session := range s.saved {
		session.Post(releaseStatement, wire.NoArguments)
	}
}

// undo takes the sessions back to before the attempt.
func (s *scattered) undo() error {
	s.abandon()
	for _, session := range s.saved {
		session.SendQuery("rollback to ringside_scatter; release ringside_scatter")
	}
	return s.Sessions.Settle(s.saved...)
}

// ofRewritten restates an error for the client, which has never seen the text that it is about. The client's own
// statement is valid, so a server's complaint about the text means that the plan does not fit it. views says
// that the text has the definitions of views.
func ofRewritten(err error, views bool) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok || sqlerr.IsConflict(err) || pg.Position == 0 && !strings.HasPrefix(pg.Code, "42"):
		return err
	case pg.Code == sqlerr.NoPrivilege && views:
		return sqlerr.Refuse(sqlerr.NotSupported, "Grant the role SELECT on the tables of the view.",
			"a view over several shards is read with the client's own rights: %s", pg.Message)
	case strings.HasPrefix(pg.Code, "42") && pg.Code != sqlerr.NoPrivilege && pg.Where == "":
		return sqlerr.Refuse(sqlerr.NotSupported, "Add a condition on the shard key, or simplify the statement.",
			"the statement needs several shards, and cannot be split: %s", pg.Message)
	}
	restated := *pg
	restated.Position = 0
	return &restated
}

func (s *scattered) start(fetch int) error {
	if s.method == plan.Cursor {
		if err := s.finishInCursor(); err != nil {
			return err
		}
	}
	if s.plan.Final != nil {
		return s.gather(fetch)
	}
	limit, offset, err := s.bounds()
	if err != nil {
		return err
	}
	if len(s.plan.Order) > 0 {
		err = s.startMerge(fetch, limit <= mergeWindow && offset <= mergeWindow-limit)
	} else if s.parts, err = s.openPart(s.plan.Parts[0].SQL, s.formats, fetch); err == nil {
		s.columns, s.rows = s.parts[0].columns, s.anyRow(s.parts)
	}
	if limit < math.MaxInt64 || offset > 0 {
		s.rows = page(s.rows, limit, offset)
	}
	return err
}

// openPart sends a part to the shards, and waits for the beginning of each answer.
func (s *scattered) openPart(sql string, formats []int16, fetch int) ([]*Cursor, error) {
	cursors := make([]*Cursor, len(s.sessions))
	for i, session := range s.sessions {
		r := request(sql, s.share(session).addTo(s.arguments), formats)
		r.Fetch = fetch
		var err error
		if cursors[i], err = s.open(session, r); err != nil {
			return nil, err
		}
	}
	for _, c := range cursors {
		if err := s.Sessions.Wait(c.ready); err != nil {
			return nil, err
		}
		if err := sameColumns(cursors[0].shard, cursors[0].columns, c); err != nil {
			return nil, err
		}
	}
	return cursors, nil
}

// sameColumns checks that a cursor has the columns that its statement has in another session.
func sameColumns(other string, columns []wire.Column, c *Cursor) error {
	if slices.EqualFunc(c.columns, columns, sameType) {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Run the same migrations on every shard.",
		"the statement's columns have other types on shard %s than on %s", c.shard, other)
}

// anyRow returns the rows of all cursors as they arrive, so that the shards work at the same time.
func (x *Execution) anyRow(cursors []*Cursor) func() (wire.Message, error) {
	current := 0
	advance := func() bool {
		done := true
		for range cursors {
			current = (current + 1) % len(cursors)
			ready := cursors[current].ready()
			if ready && cursors[current].buffered() > 0 {
				return true
			}
			done = done && ready
		}
		return done
	}
	return func() (wire.Message, error) {
		if cursors[current].buffered() == 0 {
			if err := x.Sessions.Wait(advance); err != nil {
				return nil, err
			}
		}
		return cursors[current].pop(), nil
	}
}

// bounds has the home shard compute LIMIT and OFFSET.
func (s *scattered) bounds() (limit, offset int64, err error) {
	if limit = math.MaxInt64; s.plan.Bounds == "" {
		return limit, 0, nil
	}
	c, err := s.open(s.home, request(s.plan.Bounds, s.arguments, []int16{wire.BinaryFormat}))
	if err == nil {
		err = s.Sessions.Settle(s.home)
	}
	if err != nil {
		return 0, 0, err
	}
	values := c.pop().Values(nil)
	if values[0] != nil {
		limit = int64(binary.BigEndian.Uint64(values[0]))
	}
	if values[1] != nil {
		offset = int64(binary.BigEndian.Uint64(values[1]))
	}
	switch {
	case offset < 0:
		err = sqlerr.Refuse(sqlerr.BadOffset, "", "OFFSET must not be negative")
	case limit < 0:
		err = sqlerr.Refuse(sqlerr.BadLimit, "", "LIMIT must not be negative")
	}
	return limit, offset, err
}

// page returns at most limit of the rows that follow the first offset ones.
func page(rows func() (wire.Message, error), limit, offset int64) func() (wire.Message, error) {
	return func() (wire.Message, error) {
		if limit == 0 {
			return nil, nil
		}
		for ; offset > 0; offset-- {
			if row, err := rows(); row == nil {
				return nil, err
			}
		}
		limit--
		return rows()
	}
}
