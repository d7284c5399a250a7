package exec

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// stagedRun runs the stages of a plan one after the other, and hands their rows on as array parameters.
type stagedRun struct {
	*Execution
	plan  *scatter.GenericPlan
	fill  scatter.Fill
	times wire.Arguments        // the client's parameters, and then the times
	parts map[int]*columnArrays // by their index in fill.Parts
}

var errRowsChanged = errors.New("concurrent transactions keep changing the rows that the statement is to write or lock")

// runStages runs the client's statement by a plan that is Staged.
func (x *Execution) runStages(p *scatter.GenericPlan) (err error) {
	x.Sessions.Begin()
	x.gathered, x.stores = true, x.stores || x.effects.Has(bind.Writes)
	r := &stagedRun{Execution: x, plan: p, parts: map[int]*columnArrays{}}
	if r.fill, r.times, err = x.fillOf(p, &x.statement.Scanned); err != nil {
		return err
	}
	if x.shardClocks { // the plan of each stage chooses its clocks
		r.fill.Now = "pg_catalog.now()"
	}
	if p.Creates != nil {
		return ofRewritten(r.createTable(), p.Views)
	}
	if len(p.Parents) > 0 {
		return ofRewritten(r.lockParents(), false)
	}
	if p.WritesView { // a server checks the rights for a write when it starts its plan, also just to explain it
		if _, err := x.rowAtHome(request("explain "+string(x.statement.Scanned.Text), x.arguments, nil)); err != nil {
			return ofRewritten(err, false)
		}
	}
	var attempts sqlerr.Retry
	for held := x.holds; ; x.holds = held {
		switch err = r.runAll(); {
		case isOutdated(err): // its session has failed, so only the whole batch can be repeated
			return sqlerr.Conflict(x.home.Shard(), "a concurrent transaction has changed a row that the statement writes")
		case !errors.Is(err, errRowsChanged):
			return ofRewritten(err, p.Views)
		}
		// The locks stay, as on one server for a row that no longer qualifies.
		if err = x.Sessions.Backoff(&attempts, sqlerr.Conflict(x.home.Shard(), "%v", err), func() error { return nil }); err != nil {
			return err
		}
		if err := r.lockFoundRows(); err != nil {
			return ofRewritten(err, p.Views)
		}
	}
}

// lockFoundRows keeps other transactions from changing the rows of a write again while it is repeated.
func (r *stagedRun) lockFoundRows() error {
	if r.plan.LockRows == nil {
		return nil
	}
	if allowed, err := r.holdsForTable(mayLockStatement, r.plan.Target); !allowed {
		return err
	}
	return r.runStage(scatter.Stage{SQL: []scatter.Template{*r.plan.LockRows}, Gives: -1})
}

func (r *stagedRun) runAll() error {
	stages := r.plan.Stages
	for i, stage := range stages[:len(stages)-1] {
		err := r.runStage(stage)
		writesLater := slices.ContainsFunc(stages[i+1:], func(s scatter.Stage) bool { return s.Writes })
		if writesLater && stage.Writes && sqlerr.StateOf(err) == sqlerr.ForeignKeyViolation {
			// One server checks foreign keys when all writes are done.
			return sqlerr.Refuse(sqlerr.NotSupported,
				"Put the write first that the other needs, or make the foreign key DEFERRABLE INITIALLY DEFERRED.",
				"a statement on several shards checks foreign keys after each WITH query: %s", sqlerr.ForClient(err).Message)
		} else if err != nil {
			return err
		}
	}
	return r.answer(stages[len(stages)-1].SQL[0])
}

// filled returns some statements with the rows that they use, and their common parameters.
func (r *stagedRun) filled(templates ...scatter.Template) (sql []string, a wire.Arguments) {
	fill := r.fill
	a = r.times
	for _, t := range templates {
		for _, part := range t.Parts() {
			for len(fill.Parts) <= part {
				fill.Parts = append(fill.Parts, "")
			}
			if fill.Parts[part] == "" {
				fill.Parts[part] = "select " + r.parts[part].addTo(&a)
			}
		}
		sql = append(sql, string(t.Append(nil, &fill)))
	}
	return sql, a
}

func (r *stagedRun) runStage(stage scatter.Stage) error {
	queries, a := r.filled(stage.SQL...)
	if stage.Gives < 0 {
		_, err := r.runInner([]byte(queries[0]), a, nil, func(wire.Message) error { return nil })
		return err
	}
	parts, err := r.describe(queries, a)
	if err != nil {
		return err
	}
	shapes := stage.SQL
	if stage.Shape != nil {
		shapes = []scatter.Template{*stage.Shape}
	}
	for i := range parts {
		if err := r.nameColumns(&parts[i], shapes[i]); err != nil {
			return err
		}
	}
	if err := r.collect(stage.Gives, queries, parts, a); err != nil {
		return err
	}
	if slices.ContainsFunc(stage.Overlaps, func(part int) bool { return r.parts[part].rows > 0 }) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Use several statements in a transaction.",
			"two writes of a statement on several shards may change the same row")
	}
	return nil
}

// describe returns the columns that some statements have on the home shard.
func (r *stagedRun) describe(queries []string, a wire.Arguments) ([]partColumns, error) {
	described := each.Map(queries, func(sql string) *Cursor {
		return r.home.Describe(&wire.Statement{SQL: []byte(sql), Types: a.Types})
	})
	err := r.Sessions.Settle(r.home)
	parts := make([]partColumns, len(queries))
	for i := 0; i < len(parts) && err == nil; i++ {
		parts[i].columns = described[i].columns
		parts[i].travel, err = r.travelOf(parts[i].columns)
	}
	return parts, err
}

// nameColumns has a part's rows keep their names and collations. Only a server can derive the latter, from a query
// with the same columns, of which it reads no row.
func (r *stagedRun) nameColumns(part *partColumns, shape scatter.Template) error {
	names := columnNames(len(part.columns))
	asked := make([]string, len(names))
	for i, c := range part.columns {
		if asked[i] = "null::pg_catalog.text"; part.travel.casts[i] != "" || slices.Contains(textTypes, c.OID) {
			asked[i] = "nullif(pg_catalog.pg_collation_for(s." + names[i] + `::pg_catalog.text), '"default"')`
		}
		part.travel.suffixes = append(part.travel.suffixes, " as "+syntax.Quote(string(c.Name)))
	}
	if !slices.ContainsFunc(asked, func(sql string) bool { return strings.HasPrefix(sql, "nullif") }) {
		return nil
	}
	sql, a := r.filled(shape)
	collations, err := r.rowAtHome(request(fmt.Sprintf(
		"select %s from (select) one left join (select * from (%s) part limit 0) s (%s) on true",
		strings.Join(asked, ", "), sql[0], strings.Join(names, ", ")), a, nil))
	for i, name := range collations {
		if name != nil {
			part.travel.suffixes[i] = " collate " + string(name) + part.travel.suffixes[i]
		}
	}
	return err
}

// textTypes are those of arrayOfType that have a collation: name, text, char and varchar.
var textTypes = []uint32{19, 25, 1042, 1043}

// collect runs some statements as one, and keeps their rows as the parts from the first on.
func (r *stagedRun) collect(first int, queries []string, parts []partColumns, a wire.Arguments) error {
	sql := queries[0]
	if len(queries) > 1 {
		columns := each.Map(parts, func(part partColumns) int { return len(part.columns) })
		sql, _ = unite(queries, columns, 0)
	}
	c := r.newCollector(parts)
	_, err := r.runInner([]byte(sql), a, travelFormats(parts), c.add)
	for i, arrays := range c.arrays {
		r.parts[first+i] = arrays
	}
	return err
}

// answer runs the last stage.
func (r *stagedRun) answer(statement scatter.Template) error {
	sql, a := r.filled(statement)
	last, err := r.newInner([]byte(sql[0]), a, r.formats)
	if err != nil {
		return err
	}
	last.repeats = r.plan.LockRows != nil
	var held []wire.Message // until they are counted
	size := 0
	last.sink = func(row wire.Message) error {
		switch size += len(row); {
		case !slices.EqualFunc(last.described.columns, r.columns, sameType):
			return errOtherTypes
		case r.plan.Recounts == nil:
			return r.emit(row)
		case size > maxGathered:
			return errTooManyRows
		}
		held = append(held, bytes.Clone(row))
		return r.holdRows(len(row))
	}
	if err := last.Run(0); err != nil {
		return err
	}
	if r.plan.Recounts != nil && len(held) < r.parts[*r.plan.Recounts].rows {
		return errRowsChanged
	}
	r.finish(last.tag)
	return r.emitAll(held)
}

var newTableStatement = wire.Own(`select name, pg_catalog.to_regclass(name) is not null from pg_catalog.format('%I.%I',
	coalesce(nullif($1::pg_catalog.text, ''), pg_catalog.current_schema(), 'pg_catalog'), $2::pg_catalog.text) name`)

// createTable runs CREATE TABLE AS. The home shard derives the columns from the client's own query. It does so after
// the rows are read, since the new table may hide one that the query names.
func (r *stagedRun) createTable() error {
	c := r.plan.Creates
	found, err := r.Sessions.Fetch(r.home, newTableStatement, []byte(c.Schema), []byte(c.Name))
	if err != nil {
		return err
	}
	name, fills := string(found[0][0]), len(r.plan.Stages) > 0 && !wire.IsTrue(found[0][1])
	if fills {
		queries, a := r.filled(r.plan.Stages[0].SQL...)
		parts, err := r.describe(queries, a)
		if err == nil && len(parts[0].columns) == 0 {
			err = sqlerr.Refuse(sqlerr.NotSupported, "Select a column.", "a table without columns cannot take rows of several shards")
		}
		if err == nil {
			err = r.collect(0, queries, parts, a)
		}
		if err != nil {
			return err
		}
	}
	if _, err := r.Sessions.Enlist(r.effects, r.home.Shard()); err != nil {
		return err
	}
	sql, a := r.filled(c.SQL)
	last, err := r.open(r.home, request(r.commented(sql[0]), a, nil))
	if err == nil && fills {
		var rows wire.Arguments
		insert := "insert into " + name + " select " + r.parts[0].addTo(&rows)
		last, err = r.open(r.home, request(insert, rows, nil))
	}
	if err == nil {
		err = r.Sessions.Settle(r.home)
	}
	if err != nil {
		return err
	}
	r.finish(strings.Replace(last.tag, "INSERT 0", "SELECT", 1))
	return nil
}
