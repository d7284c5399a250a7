package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// The mover writes with foreign keys muted, so the order of tables does not matter and no ON DELETE action runs. A key
// holds afterwards if it refers to a reference table, or if the rows that it joins have one shard key. Where its
// columns do not ensure that, the key is a link, and the data must show it. The mover looks for a pair of rows with two
// shard keys:
//
//   - in the plan and before each cut-over, for as long as probeTime allows
//   - in every page that is compared, and in the freeze among the rows that have changed since
//   - in every page that is deleted
//
// The last is for a write that the move does not note, since the row stays:
//
//  1. The driver finds no pair, and commits the part.
//  2. A client inserts a row that stays. Its parent has moved, but the source still has a copy, so the server agrees.
//  3. The driver would delete that copy, and leave a row without a parent. It waits instead, and names the row.

// link is a foreign key between sharded tables that does not join their shard keys. Equal keys of several partitions
// are one link. Names are quoted.
type link struct {
	Name          string
	Child, Parent linkEnd
	Indexed       bool // the children of a row can be found by an index
}

type linkEnd struct {
	Table      string
	Columns    []string
	Partitions []int64 // the oids of the tables that hold the rows which the key applies to
}

// linksSQL is the list of links from and to the table t, for tablesSQL.
var linksSQL = `(select json_agg(json_build_object('name', l.name, 'indexed', l.indexed,
		'child', json_build_object('table', l.child, 'columns', l.columns, 'partitions', l.children),
		'parent', json_build_object('table', l.parent, 'columns', l.referred, 'partitions', l.parents)) order by l.name)
	from (select min(k.conname::text) as name, e.*, array_agg(leaf.oid::bigint) as children,
			bool_and(exists (select from pg_catalog.pg_index x
				join pg_catalog.pg_attribute a on a.attrelid = x.indrelid and a.attnum = x.indkey[0]
				where x.indrelid = leaf.oid and x.indisvalid
					and pg_catalog.quote_ident(a.attname) = any (e.columns))) as indexed
		from pg_catalog.pg_constraint k
		join member f on f.oid = k.conrelid join member r on r.oid = k.confrelid
		cross join lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, f.root, 0)).identity,
			(pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, r.root, 0)).identity,
			` + columnNamesSQL("k.conrelid", "k.conkey") + `, ` + columnNamesSQL("k.confrelid", "k.confkey") + `,
			array(select p::oid::bigint from ringside.table_tree(k.confrelid) p order by 1)
		) e(child, parent, columns, referred, parents)
		cross join lateral ringside.table_tree(k.conrelid) p(rel)
		join member leaf on leaf.oid = p.rel and leaf.relkind = 'r'
		where k.contype = 'f' and k.conparentid = 0 and t.oid in (f.root, r.root) and not exists (
			select from unnest(k.conkey, k.confkey) as c(f, r) where c.f = f.shard_by and c.r = r.shard_by)
		group by e.child, e.parent, e.columns, e.referred, e.parents) l)`

func columnNamesSQL(relation, numbers string) string {
	return `array(select pg_catalog.quote_ident(a.attname) from unnest(` + numbers + `) with ordinality n(num, place)
		join pg_catalog.pg_attribute a on a.attrelid = ` + relation + ` and a.attnum = n.num order by n.place)`
}

// refusal says why a foreign key cannot hold after a move, whatever the rows are; empty: it can. Pure.
func (k foreignKey) refusal() string {
	drop := fmt.Sprintf("run alter table %s drop constraint %s on each shard", k.From, pgx.Identifier{k.Name}.Sanitize())
	switch {
	case !k.FromSharded:
		return fmt.Sprintf("foreign key %s refers from table %s, which is not sharded, to rows of table %s, "+
			"which would leave its shard: run ringside table shard %s --by COLUMN, with a column that has their "+
			"shard key, or undo the sharding with ringside table detach %[3]s, or %[5]s",
			k.Name, k.From, k.To, k.Root, drop)
	case !k.ToSharded && !k.ToReference:
		return fmt.Sprintf("foreign key %s refers from table %s to table %s, whose rows only the home shard has: "+
			"run ringside table reference %[3]s, or shard it by the same key, or %s", k.Name, k.From, k.To, drop)
	}
	return ""
}

// expectCopies takes the reference tables for present on a shard that may still lack them. A plan does so, since a move
// waits for the copies, and copyRefusals tells what keeps them from coming. A cut-over does not.
func expectCopies(tables []table, references []string) {
	for _, t := range tables {
		for i, k := range t.Foreign {
			t.Foreign[i].ToReference = k.ToReference || slices.Contains(references, k.ToRoot)
		}
	}
}

// examplePairs is how many pairs an error names.
const examplePairs = 3

// pairsError names rows that a link joins although their shard keys differ.
type pairsError struct {
	link  string
	pairs []pair
}

// pair is a row and its parent. Child and Parent have the table and the primary key.
type pair struct{ Child, ChildKey, Parent, ParentKey string }

func (e *pairsError) rows() string {
	examples := make([]string, len(e.pairs))
	for i, p := range e.pairs {
		examples[i] = fmt.Sprintf("%s has shard key %s, and refers to %s, which has %s",
			p.Child, shard.QuoteKey(p.ChildKey), p.Parent, shard.QuoteKey(p.ParentKey))
	}
	return fmt.Sprintf("foreign key %s joins rows across shard keys (%s)", e.link, strings.Join(examples, "; "))
}

func (e *pairsError) Error() string {
	return e.rows() + ", and would not hold after a move: give each such row its parent's shard key, " +
		"or pin both keys to the shard that they are on (ringside override set KEY SHARD), or drop the constraint"
}

// pairSearch selects pairs of one link.
type pairSearch struct {
	link
	child, parent *table
	// ofChild and ofParent are conditions on the rows of each table, and ofKeys on their shard keys child_key and
	// parent_key. That one is evaluated for pairs only, so it may be costly.
	ofChild, ofParent, ofKeys string
}

// searches returns a search of all rows for each link of t. tables are those of the same shard. Pure.
func (t *table) searches(tables []table) (all []pairSearch) {
	for _, l := range t.Links {
		s := pairSearch{l, tableNamed(tables, l.Child.Table), tableNamed(tables, l.Parent.Table), "true", "true", "true"}
		if s.child != nil && s.parent != nil && s.child.identifiable() && s.parent.identifiable() {
			all = append(all, s)
		}
	}
	return all
}

// identifiable reports whether its rows have a shard key and a primary key. A table that fails this is refused.
func (t *table) identifiable() bool { return t.ShardBy != "" && len(t.Key) > 0 }

// sql is pure.
func (s pairSearch) sql() string {
	end := func(t *table, e linkEnd, where string) string {
		oids := strings.Trim(strings.ReplaceAll(fmt.Sprint(e.Partitions), " ", ","), "[]")
		return fmt.Sprintf(`(select * from %s where tableoid = any ('{%s}'::oid[]) and %s)`, t.Name, oids, where)
	}
	name := func(t *table, alias string) string {
		columns := make([]string, len(t.Key))
		for i, c := range t.Key {
			columns[i] = alias + "." + c.Name
		}
		return fmt.Sprintf(`%s || row(%s)::text, %s.%s::text collate "C"`,
			quoteText(t.Name+" ("+t.key()+")="), strings.Join(columns, ", "), alias, t.ShardBy)
	}
	joined := make([]string, len(s.Child.Columns))
	for i, column := range s.Child.Columns {
		joined[i] = fmt.Sprintf("c.%s = p.%s", column, s.Parent.Columns[i])
	}
	return fmt.Sprintf(`with pair (child, child_key, parent, parent_key) as materialized (
	select %s, %s from %s c join %s p on %s where c.%s::text collate "C" <> p.%s::text collate "C")
select * from pair where %s limit %d`,
		name(s.child, "c"), name(s.parent, "p"), end(s.child, s.Child, s.ofChild), end(s.parent, s.Parent, s.ofParent),
		strings.Join(joined, " and "), s.child.ShardBy, s.parent.ShardBy, s.ofKeys, examplePairs)
}

// run returns a *pairsError if it finds any. first is a statement to run before, in the same transaction, or empty.
func (s pairSearch) run(ctx context.Context, conn *pgx.Conn, first string) error {
	results, err := conn.PgConn().Exec(ctx, first+";"+s.sql()).ReadAll()
	if err != nil {
		return err
	}
	return pairsOf(s.Name, results[len(results)-1].Rows)
}

// pairsOf returns a *pairsError if the search of a link has found rows.
func pairsOf[T string | []byte](link string, rows [][]T) error {
	var pairs []pair
	for _, row := range rows {
		pairs = append(pairs, pair{string(row[0]), string(row[1]), string(row[2]), string(row[3])})
	}
	if len(pairs) == 0 {
		return nil
	}
	return &pairsError{link, pairs}
}

// hasKey is the condition that a shard key is in the scope, on the source.
func (s *scope) hasKey(key string) string {
	if s.key != "" {
		return key + " = " + quoteText(s.key)
	}
	return fmt.Sprintf(`(ringside.vnode(%s) in (select pg_catalog.unnest(%s))
		and %[1]s not in (select shard_key from ringside.override))`, key, numbers(s.vnodes))
}

// probeLinks looks on the source for pairs of which a row is in the scope. Large tables use up any time, so all links
// share probeTime, and most of ctx is left to the other flows of a plan. The session must be outside a transaction.
func (r route) probeLinks(ctx context.Context, tables []table) error {
	var all []pairSearch
	for i := range tables {
		all = append(all, slices.DeleteFunc(tables[i].searches(tables), func(s pairSearch) bool {
			return s.child != &tables[i] || !s.child.searchable() || !s.parent.searchable()
		})...)
	}
	budget := probeTime
	if deadline, ok := ctx.Deadline(); ok {
		budget = min(budget, time.Until(deadline)/10)
	}
	end := time.Now().Add(budget)
	for i, s := range all {
		s.ofKeys = r.scope.hasKey("child_key") + " or " + r.scope.hasKey("parent_key")
		share := time.Until(end) / time.Duration(len(all)-i)
		err := s.run(ctx, r.from, "set local statement_timeout = "+milliseconds(share))
		if err != nil && (code(err) != "57014" || ctx.Err() != nil) {
			return err
		}
	}
	return nil
}

// judgeLinks is probeLinks for the plan.
func (r route) judgeLinks(ctx context.Context, tables []table) (found findings, err error) {
	err = r.probeLinks(ctx, tables)
	if pairs, ok := errors.AsType[*pairsError](err); ok {
		return findings{refused: []string{fmt.Sprintf("shard %s: %v", r.source, pairs)}}, nil
	}
	return found, err
}

// linkNotes tells what the links from a table mean for the application, and for the time that a move takes. Pure.
func (t *table) linkNotes() (out []string) {
	for _, l := range t.Links {
		if l.Child.Table != t.Name {
			continue
		}
		note := fmt.Sprintf("table %s: foreign key %s does not include the shard key: from now on a row must have "+
			"the shard key of the row of %s that it refers to", t.Name, l.Name, l.Parent.Table)
		if !l.Indexed {
			note += fmt.Sprintf("; if the table is large, first run create index on %s (%s), or each page of the "+
				"move reads all of it", t.Name, strings.Join(l.Child.Columns, ", "))
		}
		out = append(out, note)
	}
	return out
}

// checkLinks probes as the plan has: clients have written since.
func (p *part) checkLinks(ctx context.Context) error {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	return route{from: p.from.conn, scope: &p.scope}.probeLinks(ctx, p.described[0])
}

// checkLinksOf looks on the source for pairs among the rows of a table that meet a condition.
func (p *part) checkLinksOf(ctx context.Context, t *table, where string) error {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	for _, s := range t.searches(p.described[0]) {
		for _, s := range s.among(t, where) {
			if err := s.run(ctx, p.from.conn, "set local statement_timeout = "+milliseconds(p.limit())); err != nil {
				return p.from.blame(err)
			}
		}
	}
	return nil
}

// among narrows the search to some rows of one table, which is at one end of the link or at both. Pure.
func (s pairSearch) among(t *table, where string) (narrowed []pairSearch) {
	asChild, asParent := s, s
	asChild.ofChild, asParent.ofParent = where, where
	if s.child.Name == t.Name {
		narrowed = append(narrowed, asChild)
	}
	if s.parent.Name == t.Name {
		narrowed = append(narrowed, asParent)
	}
	return narrowed
}

// servedKeySQL is the condition that the shard serves the rows of child_key.
const servedKeySQL = `coalesce((select k.state from ringside.key_ownership k where k.shard_key = child_key),
	(select o.state from ringside.ownership o where o.vnode = ringside.vnode(child_key)))
	in ('owned', 'frozen', 'closed')`

// checkOrphans fails if a row that the shard serves refers to one of the rows of t that are about to be deleted. It
// locks those first, so that no such row can come until tx ends.
func checkOrphans(ctx context.Context, tx pgx.Tx, tables []table, t *table, where string) error {
	for _, s := range t.searches(tables) {
		if s.parent.Name != t.Name {
			continue
		}
		s.ofParent, s.ofKeys = where, servedKeySQL
		lock := fmt.Sprintf(`select count(*) from (select from %s where %s for update) locked`, t.Name, where)
		err := s.run(ctx, tx.Conn(), lock)
		if pairs, ok := errors.AsType[*pairsError](err); ok {
			return fmt.Errorf("%s, so this shard's copy of the parent cannot be deleted: "+
				"delete each such row, or let it refer to a row with its own shard key", pairs.rows())
		}
		if err != nil {
			return err
		}
	}
	return nil
}
