package mover

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// sequence is a sequence that numbers a column, as one shard has it. Sequences do not move with the rows.
type sequence struct {
	Name, Column string // quoted
	// Plain: the column is an integer that takes the sequence's values as they are, and these only rise. Nothing is
	// known about the values of other columns: a default may well mix the number of the shard into them.
	Plain bool
	// Unique: the column is part of a unique index. Global: of one without the shard key.
	Unique, Global        bool
	Start, Increment, Max int64
	Next                  int64 // the value that it gives next
	Called                bool  // nextval has been called since it was last restarted
	// Central: new rows get their values from the home shard's copy. The SQL endpoint sees to that, unless a function
	// inserts them, or a keyspace whose keys lack the column.
	Central bool
}

// used reports whether it has given a value, or was set to one.
func (s sequence) used() bool { return s.Next != s.Start }

// centralSQL says for each of the columns $2 of the tables $1 whether it is sequence.Central. The index owner_away
// comes with the SQL endpoint, and the arguments of a report trigger are the columns that a keyspace's keys give.
const centralSQL = `with inserted as materialized (
	select distinct pg_catalog.lower(m[1]) as name
	from pg_catalog.pg_proc p, pg_catalog.regexp_matches(p.prosrc, $$\minto\s+(?:"?\w+"?\.)?"?(\w+)$$, 'gi') m
	where p.oid >= 16384 and p.pronamespace <> 'ringside'::regnamespace)
select array(select pg_catalog.to_regclass('ringside.owner_away') is not null and not exists (
	select from ringside.table_tree(a.tbl::oid) t (rel)
	where exists (
		select from pg_catalog.pg_trigger g where g.tgrelid = t.rel and g.tgname ~ '^ringside_report_[^_]*$'
			and a.name <> all (pg_catalog.string_to_array(pg_catalog.encode(g.tgargs, 'escape'), $$\000$$))
	) or (select pg_catalog.lower(c.relname) from pg_catalog.pg_class c where c.oid = t.rel) in (table inserted))
from unnest($1::bigint[], $2::text[]) with ordinality a (tbl, name, place) order by a.place)`

// newSequence returns a sequence of t without its position. Pure.
func newSequence(t *table, def pgcatalog.ColumnSequence, c *pgcatalog.TableColumn) sequence {
	countable := []uint32{pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.NumericOID}
	s := sequence{
		Name: def.Quoted, Column: c.Quoted, Start: def.Start, Increment: def.Increment, Max: def.Max, Next: def.Start,
		Plain: def.Direct && def.Increment > 0 && !def.Cycle && slices.Contains(countable, c.Base) &&
			!slices.Contains(t.def.Access.Unreadable, def.OID),
	}
	for _, k := range t.def.Keys {
		if !k.Exclusion && slices.Contains(k.Columns, c.Name) {
			s.Unique, s.Global = true, s.Global || !slices.Contains(k.Columns, t.ShardColumn)
		}
	}
	return s
}

// sequences are those of one shard's tables, by the names of the tables.
type sequences map[string][]*sequence

func (all sequences) of(t *table, column string) (sequence, bool) {
	if i := slices.IndexFunc(all[t.Name], func(s *sequence) bool { return s.Column == column }); i >= 0 {
		return *all[t.Name][i], true
	}
	return sequence{}, false
}

func sequencesOf(ctx context.Context, conn *pgx.Conn, tables []table) (sequences, error) {
	byTable := sequences{}
	var all []*sequence
	var oids []int64
	var columns []string
	for i := range tables {
		t := &tables[i]
		for _, def := range t.def.Sequences {
			if c := t.def.Column(def.Column); c != nil {
				s := new(newSequence(t, def, c))
				byTable[t.Name] = append(byTable[t.Name], s)
				all, oids, columns = append(all, s), append(oids, t.OID), append(columns, c.Name)
			}
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	var central []bool
	if err := conn.QueryRow(ctx, centralSQL, oids, columns).Scan(&central); err != nil {
		return nil, err
	}
	for i, s := range all {
		s.Central = central[i]
	}
	return byTable, readPositions(ctx, conn, slices.DeleteFunc(all, func(s *sequence) bool { return !s.Plain }))
}

// readPositions sets Next and Called.
func readPositions(ctx context.Context, conn *pgx.Conn, all []*sequence) error {
	queries := make([]string, len(all))
	for i, s := range all {
		queries[i] = fmt.Sprintf(`select least(last_value::numeric + is_called::int * %d::numeric, %d) || ' ' || is_called
from %s`, s.Increment, s.Max, s.Name)
	}
	answers, err := fetch.Each(ctx, conn, queries)
	for i, answer := range answers {
		if _, err := fmt.Sscan(answer, &all[i].Next, &all[i].Called); err != nil {
			return fmt.Errorf("the position of sequence %s: %w", all[i].Name, err)
		}
	}
	return err
}

// imminent is the number of values within which a clash refuses a move. Two sequences that count in ranges of their own
// meet some day too; the plan only says when.
const imminent = pgcatalog.Imminent

// headroom is pgcatalog.Headroom. Pure.
func headroom(a, b sequence) (values uint64, meet bool) {
	return pgcatalog.Headroom(pgcatalog.Sequence{Increment: a.Increment, Max: a.Max, Next: a.Next},
		pgcatalog.Sequence{Increment: b.Increment, Max: b.Max, Next: b.Next})
}

// judgeSequence decides on the sequences of one column on the source and the destination. taken is a value that the
// source's rows have and the destination is about to give; empty: there is none. It returns what an operator must know,
// if anything, and whether that refuses the move. Pure.
func (r route) judgeSequence(t *table, from, to sequence, taken string) (what string, refuse bool) {
	if !from.Plain || !to.Plain {
		return "does not move: it must not come to numbers that another shard has given", false
	}
	// Where the column is the shard key, the guard lets only one shard store a value. Where no sequence was ever used,
	// the application gives the values itself.
	harmful := to.Unique && to.Column != t.ShardBy && (from.used() || to.used())
	if taken != "" {
		return fmt.Sprintf("would give %s on shard %s, which a row of shard %s has",
			taken, r.destination, r.source), harmful
	}
	switch values, meet := headroom(from, to); {
	case !meet:
		return "", false
	case values < imminent:
		return fmt.Sprintf("would give the same values on shard %s (next: %d) and shard %s (next: %d)",
			r.source, from.Next, r.destination, to.Next), harmful && to.Global
	default:
		return fmt.Sprintf("gives the same values on shard %s and shard %s after %d more",
			r.source, r.destination, values), false
	}
}

// drawnAtHome reports whether nothing draws from a column's sequence on the two shards, except on the home shard. Pure.
func (r route) drawnAtHome(home string, from, to sequence) bool {
	return from.Central && (r.source == home || !from.Called) && (r.destination == home || !to.Called)
}

// numbered is a column that a sequence numbers on both shards of a route.
type numbered struct {
	table    *table // on the source
	from, to sequence
	// taken is a value that the destination is about to give, and that a row of the source has; empty: there is none.
	taken string
}

// judgeSequences checks the sequences of the tables' columns on both shards.
func (r route) judgeSequences(ctx context.Context, source, destination []table, deps Deps) (found findings, err error) {
	there, err := sequencesOf(ctx, r.to, destination)
	if err != nil || len(there) == 0 {
		return found, err
	}
	here, err := sequencesOf(ctx, r.from, source)
	if err != nil {
		return found, err
	}
	home := deps.Ring().Home
	var all, clashing []*numbered
	for i := range source {
		t := &source[i]
		for _, to := range there[t.Name] {
			from, _ := here.of(t, to.Column)
			if t.searchable() && (r.destination == home || !r.drawnAtHome(home, from, *to)) {
				all = append(all, &numbered{table: t, from: from, to: *to})
			}
		}
	}
	if err := r.findTaken(ctx, all); err != nil {
		return found, err
	}
	for _, n := range all {
		what, refuse := r.judgeSequence(n.table, n.from, n.to, n.taken)
		if what == "" || n.taken == "" && r.drawnAtHome(home, n.from, n.to) {
			continue
		}
		what = fmt.Sprintf("table %s: sequence %s of column %s %s",
			n.table.Name, strings.TrimPrefix(n.to.Name, n.table.Schema+"."), n.to.Column, what)
		if refuse {
			found.refused, clashing = append(found.refused, what), append(clashing, n)
		} else {
			found.notes = append(found.notes, what+noteCure(n.from, n.to, r.source, r.destination))
		}
	}
	for i, shards := range numberings(ctx, deps, clashing) {
		found.refused[i] += ": " + renumbering(shards)
	}
	return found, nil
}

// noteCure is the advice for a sequence that does not refuse the move. Pure.
func noteCure(from, to sequence, source, destination string) string {
	if !from.Plain || !to.Plain {
		return ""
	}
	return fmt.Sprintf(": if shard %s and shard %s both draw from it, give it one increment on all shards, "+
		"and different starts above the highest value in use", source, destination)
}

// findTaken sets taken. It reads a sequence again after the rows, because a move to the home shard would otherwise be
// refused like this:
//
//  1. The mover reads that the home shard's sequence gives 7 next.
//  2. A client draws 7 there, for a row on the source.
//  3. The mover finds that row.
func (r route) findTaken(ctx context.Context, all []*numbered) error {
	search := func(among []*numbered, format string) (values []string, err error) {
		queries := make([]string, len(among))
		for i, n := range among {
			queries[i] = probeSQL(fmt.Sprintf(format, n.to.Column), n.table.Name, r.imminentIn(n.table, n.to))
		}
		return r.search(ctx, queries, probeLimit)
	}
	all = slices.DeleteFunc(slices.Clone(all), func(n *numbered) bool { return !n.to.Plain || !n.to.Unique })
	values, err := search(all, "%s")
	if err != nil {
		return err
	}
	var again []*sequence
	for i, n := range all {
		if n.taken = values[i]; n.taken != "" {
			again = append(again, new(n.to))
		}
	}
	all = slices.DeleteFunc(all, func(n *numbered) bool { return n.taken == "" })
	if values, err = search(all, "max(%s)::bigint"); err != nil {
		return err
	}
	if err := readPositions(ctx, r.to, again); err != nil {
		return err
	}
	for i, n := range all {
		switch highest, err := strconv.ParseInt(values[i], 10, 64); {
		case err != nil: // it was not found in time, so a clash cannot be ruled out
		case highest < again[i].Next:
			n.taken = ""
		default:
			n.taken = values[i]
		}
	}
	return nil
}

// imminentIn is the condition that a row of the source has a value which a sequence is about to give. Pure.
func (r route) imminentIn(t *table, s sequence) string {
	last := s.Max
	if (uint64(s.Max)-uint64(s.Next))/uint64(s.Increment) > imminent {
		last = s.Next + imminent*s.Increment
	}
	where := fmt.Sprintf("%s between %d and %d and (%[1]s::numeric - (%[2]d)) %% %[4]d = 0",
		s.Column, s.Next, last, s.Increment)
	if !s.Global { // only rows with the same shard key can clash
		where += " and " + r.moves(t)
	}
	return where
}

// numbering is how one shard numbers a column.
type numbering struct {
	shard    string
	sequence sequence
	highest  int64 // value that it has given or holds
}

// numberings returns those of each column. It asks every shard, since a cure for two of them could clash with a third.
// One that does not answer is left out.
func numberings(ctx context.Context, deps Deps, columns []*numbered) [][]numbering {
	if len(columns) == 0 {
		return nil
	}
	all := make([][]numbering, len(columns))
	for _, name := range deps.Ring().Shards {
		err := onShard(ctx, name, deps, func(ctx context.Context, conn *pgx.Conn) error {
			db, err := fetch.Definitions(ctx, conn, fetch.Parts{})
			if err != nil {
				return err
			}
			var tables []table
			queries := slices.Repeat([]string{"select null"}, len(columns))
			for i, n := range columns {
				if def := db.Find(n.table.def.Plain()); def != nil {
					tables = append(tables, newTable(def))
					queries[i] = probeSQL("max("+n.to.Column+")::bigint", n.table.Name, "true")
				}
			}
			own, err := sequencesOf(ctx, conn, tables)
			if err != nil {
				return err
			}
			highest, err := fetch.Search(ctx, conn, queries, "", probeLimit)
			for i, text := range highest {
				if s, ok := own.of(columns[i].table, columns[i].to.Column); ok {
					held, _ := strconv.ParseInt(text, 10, 64) // 0 without rows
					all[i] = append(all[i], numbering{name, s, max(s.Next, held)})
				}
			}
			return err
		})
		if err != nil {
			deps.Log.Warn("the sequences of a shard cannot be read", "error", err)
		}
	}
	return all
}

// renumbering is the SQL that makes the shards give different values, above all that are in use. It leaves increments
// for more shards, and values for what the shards draw until the operator has run it. Pure.
func renumbering(all []numbering) string {
	if len(all) == 0 {
		return "run ringside move plan for the SQL that sets the shards' sequences apart"
	}
	increment := int64(max(16, 2*len(all)))
	highest, limit := int64(0), int64(math.MaxInt64)
	for _, n := range all {
		highest, limit = max(highest, n.highest), min(limit, n.sequence.Max)
	}
	base := highest + min(10*imminent, max(limit-highest, 0)/4)
	steps := make([]string, len(all))
	for i, n := range all {
		steps[i] = fmt.Sprintf("on shard %s run `alter sequence %s increment %d restart %d`",
			n.shard, n.sequence.Name, increment, base+int64(i)+1)
	}
	return strings.Join(steps, ", ")
}
