package mover

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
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

// centralSQL is sequence.Central for the column a. The index owner_away comes with the SQL endpoint, and the arguments
// of a report trigger are the columns that a keyspace's keys give.
const centralSQL = `pg_catalog.to_regclass('ringside.owner_away') is not null and not exists (
	select from pg_catalog.pg_class t
	where t.oid in (select a.attrelid union select relid from pg_catalog.pg_partition_tree(a.attrelid)) and (exists (
		select from pg_catalog.pg_trigger g where g.tgrelid = t.oid and g.tgname ~ '^ringside_report_[^_]*$'
			and a.attname <> all (pg_catalog.string_to_array(pg_catalog.encode(g.tgargs, 'escape'), $$\000$$))
	) or exists (
		select from pg_catalog.pg_proc p, pg_catalog.regexp_matches(p.prosrc, $$\minto\s+(?:"?\w+"?\.)?"?(\w+)$$, 'gi') m
		where p.oid >= 16384 and p.pronamespace <> 'ringside'::regnamespace
			and pg_catalog.lower(m[1]) = pg_catalog.lower(t.relname))))`

// sequencesSQL finds the sequences of a table's columns: those of defaults, of identity columns, and owned ones.
const sequencesSQL = `
with feeds as (
	select f.adnum as attnum, d.refobjid as seq,
		pg_catalog.pg_get_expr(f.adbin, f.adrelid) ~ $$^nextval\('[^']*'::regclass\)$$ as direct
	from pg_catalog.pg_attrdef f join pg_catalog.pg_depend d on d.objid = f.oid
	where f.adrelid = $1::text::regclass
		and d.classid = 'pg_catalog.pg_attrdef'::regclass and d.refclassid = 'pg_catalog.pg_class'::regclass
	union all
	select d.refobjsubid, d.objid, d.deptype = 'i' from pg_catalog.pg_depend d
	where d.refobjid = $1::text::regclass and d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid
)
select pg_catalog.format('%I.%I', n.nspname, c.relname), pg_catalog.quote_ident(a.attname),
	f.direct and q.seqincrement > 0 and not q.seqcycle and pg_catalog.has_table_privilege(c.oid, 'select')
		and coalesce(nullif(y.typbasetype, 0), y.oid) = any ('{int2,int4,int8,numeric}'::regtype[]::oid[]),
	u.any_index, u.without_shard_key, q.seqstart, q.seqincrement, q.seqmax, q.seqstart, false,
	` + centralSQL + `
from (select attnum, seq, bool_or(direct) as direct from feeds group by 1, 2) f
join pg_catalog.pg_sequence q on q.seqrelid = f.seq
join pg_catalog.pg_class c on c.oid = f.seq join pg_catalog.pg_namespace n on n.oid = c.relnamespace
join pg_catalog.pg_attribute a on a.attrelid = $1::text::regclass and a.attnum = f.attnum
join pg_catalog.pg_type y on y.oid = a.atttypid
join pg_catalog.pg_attribute k on k.attrelid = a.attrelid and k.attname = $2
cross join lateral (
	select count(*) > 0 as any_index, count(*) filter (where k.attnum <> all (i.keys)) > 0 as without_shard_key
	from pg_catalog.pg_index x, lateral (select (x.indkey::smallint[])[:x.indnkeyatts - 1]) i(keys)
	where x.indrelid = a.attrelid and x.indisunique and a.attnum = any (i.keys)) u
order by 2, 1`

func sequencesOf(ctx context.Context, conn *pgx.Conn, t *table) ([]sequence, error) {
	rows, err := conn.Query(ctx, sequencesSQL, t.Name, t.ShardColumn)
	if err != nil {
		return nil, err
	}
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[sequence])
	for i := range all {
		if s := &all[i]; s.Plain && err == nil {
			err = s.readPosition(ctx, conn)
		}
	}
	return all, err
}

func (s *sequence) readPosition(ctx context.Context, conn *pgx.Conn) error {
	const next = `select least(last_value::numeric + is_called::int * $1::bigint, $2::bigint)::bigint, is_called from `
	return conn.QueryRow(ctx, next+s.Name, s.Increment, s.Max).Scan(&s.Next, &s.Called)
}

func sequenceFor(all []sequence, column string) (sequence, bool) {
	if i := slices.IndexFunc(all, func(s sequence) bool { return s.Column == column }); i >= 0 {
		return all[i], true
	}
	return sequence{}, false
}

// imminent is the number of values within which a clash refuses a move. Two sequences that count in ranges of their own
// meet some day too; the plan only says when.
const imminent = 10_000

// headroom returns how many values the lower of two sequences gives before it comes to those of the other one. meet is
// false if it never does. Pure.
func headroom(a, b sequence) (values uint64, meet bool) {
	if a.Next > b.Next {
		a, b = b, a
	}
	gap := uint64(b.Next) - uint64(a.Next)
	step, rest := uint64(a.Increment), uint64(b.Increment)
	for rest != 0 {
		step, rest = rest, step%rest
	}
	return gap / uint64(a.Increment), gap%step == 0 && a.Max >= b.Next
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

// judgeSequences checks the sequences of a table's columns on both shards.
func (r route) judgeSequences(ctx context.Context, t *table, deps Deps) (found findings, err error) {
	there, err := sequencesOf(ctx, r.to, t)
	if err != nil || len(there) == 0 || !t.searchable() {
		return found, err
	}
	here, err := sequencesOf(ctx, r.from, t)
	if err != nil {
		return found, err
	}
	home := deps.Ring().Home
	for _, to := range there {
		from, _ := sequenceFor(here, to.Column)
		central := r.drawnAtHome(home, from, to)
		if central && r.destination != home {
			continue
		}
		taken, err := r.taken(ctx, t, to)
		if err != nil {
			return found, err
		}
		if central && taken == "" {
			continue
		}
		what, refuse := r.judgeSequence(t, from, to, taken)
		if what == "" {
			continue
		}
		what = fmt.Sprintf("table %s: sequence %s of column %s %s",
			t.Name, strings.TrimPrefix(to.Name, t.Schema+"."), to.Column, what)
		if refuse {
			found.refused = append(found.refused, what+": "+renumbering(numberings(ctx, deps, t, to.Column)))
		} else {
			found.notes = append(found.notes, what+noteCure(from, to, r.source, r.destination))
		}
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

// taken returns a value that a sequence of the destination is about to give, and that a row of the source has. It reads
// the sequence again after the rows, because a move to the home shard would otherwise be refused like this:
//
//  1. The mover reads that the home shard's sequence gives 7 next.
//  2. A client draws 7 there, for a row on the source.
//  3. The mover finds that row.
func (r route) taken(ctx context.Context, t *table, s sequence) (string, error) {
	if !s.Plain || !s.Unique {
		return "", nil
	}
	last := s.Max
	if (uint64(s.Max)-uint64(s.Next))/uint64(s.Increment) > imminent {
		last = s.Next + imminent*s.Increment
	}
	where := fmt.Sprintf("%s between %d and %d and (%[1]s::numeric - (%[2]d)) %% %[4]d = 0",
		s.Column, s.Next, last, s.Increment)
	if !s.Global { // only rows with the same shard key can clash
		where += " and " + r.scope.all(t)
	}
	found, err := probe(ctx, r.from, s.Column, t.Name, where)
	if found == "" || err != nil {
		return "", err
	}
	text, err := probe(ctx, r.from, "max("+s.Column+")::bigint", t.Name, where)
	if text == "" || err != nil {
		return found, err // without the highest value, a clash cannot be ruled out
	}
	highest, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return "", err
	}
	if err := s.readPosition(ctx, r.to); err != nil || highest < s.Next {
		return "", err
	}
	return text, nil
}

// numbering is how one shard numbers a column.
type numbering struct {
	shard    string
	sequence sequence
	highest  int64 // value that it has given or holds
}

// numberings asks every shard, since a cure for two of them could clash with a third. One that does not answer is
// left out.
func numberings(ctx context.Context, deps Deps, t *table, column string) (all []numbering) {
	for _, name := range deps.Ring().Shards {
		err := onShard(ctx, name, deps, func(ctx context.Context, conn *pgx.Conn) error {
			sequences, err := sequencesOf(ctx, conn, t)
			s, ok := sequenceFor(sequences, column)
			if err != nil || !ok {
				return err
			}
			text, err := probe(ctx, conn, "max("+column+")::bigint", t.Name, "true")
			held, _ := strconv.ParseInt(text, 10, 64) // 0 without rows
			all = append(all, numbering{name, s, max(s.Next, held)})
			return err
		})
		if err != nil {
			deps.Log.Warn("the sequence of a shard cannot be read", "table", t.Name, "column", column, "error", err)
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
