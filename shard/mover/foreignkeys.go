package mover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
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
}

type linkEnd struct {
	Table      string
	Columns    []string
	Partitions []int64 // the oids of the tables that hold the rows which the key applies to
}

// addLinks gives the guarded tables of a shard their Links. Pure.
func addLinks(tables []table) {
	of := map[*pgcatalog.Table]*table{} // also by its partitions
	for i := range tables {
		for _, part := range tables[i].def.Tree() {
			of[part] = &tables[i]
		}
	}
	for i := range tables {
		child := &tables[i]
		var links []link
		var parents []*table
		for _, part := range child.def.Tree() {
			for _, k := range part.ForeignKeys {
				parent := of[k.To]
				if parent == nil || k.Joins(child.ShardColumn, parent.ShardColumn) {
					continue
				}
				l := link{k.Name, newLinkEnd(child, k.From, k.Columns), newLinkEnd(parent, k.To, k.Referred)}
				if at := slices.IndexFunc(links, l.joinsAlike); at >= 0 {
					links[at].Child.Partitions = append(links[at].Child.Partitions, l.Child.Partitions...)
				} else {
					links, parents = append(links, l), append(parents, parent)
				}
			}
		}
		child.Links = append(child.Links, links...)
		for at, parent := range parents {
			if parent != child {
				parent.Links = append(parent.Links, links[at])
			}
		}
	}
}

// newLinkEnd returns the end of a key that is declared on part, which is t or one of its partitions.
func newLinkEnd(t *table, part *pgcatalog.Table, columns []string) linkEnd {
	e := linkEnd{Table: t.Name, Columns: part.QuotedColumns(columns)}
	e.Partitions = each.Map(part.Tree(), func(p *pgcatalog.Table) int64 { return int64(p.OID) })
	return e
}

// joinsAlike reports whether two links from one table differ only in the partitions that they apply to.
func (l link) joinsAlike(o link) bool {
	return slices.Equal(l.Child.Columns, o.Child.Columns) && slices.Equal(l.Parent.Columns, o.Parent.Columns) &&
		slices.Equal(l.Parent.Partitions, o.Parent.Partitions)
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
		columns := each.Map(t.Key, func(c column) string { return alias + "." + c.Name })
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
	pairs := each.Map(rows, func(row []T) pair {
		return pair{string(row[0]), string(row[1]), string(row[2]), string(row[3])}
	})
	if len(pairs) == 0 {
		return nil
	}
	return &pairsError{link, pairs}
}

// hasKey is the condition that a shard key is in the scope, on the source. It is for route.search.
func (s *scope) hasKey(key string) string {
	if s.key != "" {
		return key + " = " + quoteText(s.key)
	}
	return fmt.Sprintf(`(%s and %s not in (select shard_key from ringside.override))`,
		inScope("ringside.vnode("+key+")"), key)
}

// probeLinks looks on the source for pairs of which a row is in the scope. The session must be outside a
// transaction.
func (r route) probeLinks(ctx context.Context, tables []table) error {
	var all []pairSearch
	for i := range tables {
		all = append(all, slices.DeleteFunc(tables[i].searches(tables), func(s pairSearch) bool {
			return s.child != &tables[i] || !s.child.searchable() || !s.parent.searchable()
		})...)
	}
	slices.SortStableFunc(all, func(a, b pairSearch) int { return cmp.Compare(a.child.Rows, b.child.Rows) })
	ofKeys := r.scope.hasKey("child_key") + " or " + r.scope.hasKey("parent_key")
	queries := make([]string, len(all))
	for i, s := range all {
		s.ofKeys = ofKeys
		queries[i] = `select pg_catalog.json_agg(array[child, child_key, parent, parent_key]) from (` + s.sql() + `) found`
	}
	answers, err := r.search(ctx, queries, sharedLimit(ctx))
	for i, answer := range answers {
		if answer == "" {
			continue
		}
		var rows [][]string
		if err := json.Unmarshal([]byte(answer), &rows); err != nil {
			return err
		}
		return pairsOf(all[i].Name, rows)
	}
	return err
}

// judgeLinks is probeLinks for the plan.
func (r route) judgeLinks(ctx context.Context, tables []table) (found findings, err error) {
	err = r.probeLinks(ctx, tables)
	if pairs, ok := errors.AsType[*pairsError](err); ok {
		return findings{refused: []string{fmt.Sprintf("shard %s: %v", r.source, pairs)}}, nil
	}
	return found, err
}

// checkLinks probes as the plan has: clients have written since.
func (sel *selection) checkLinks(ctx context.Context) error {
	ctx, cancel := sel.bounded(ctx)
	defer cancel()
	return route{from: sel.from.conn, scope: &sel.scope}.probeLinks(ctx, sel.described[0])
}

// checkLinksOf looks on the source for pairs among the rows of a table that meet a condition.
func (sel *selection) checkLinksOf(ctx context.Context, t *table, where string) error {
	ctx, cancel := sel.bounded(ctx)
	defer cancel()
	for _, s := range t.searches(sel.described[0]) {
		for _, s := range s.among(t, where) {
			if err := s.run(ctx, sel.from.conn, "set local statement_timeout = "+milliseconds(sel.block.limit())); err != nil {
				return sel.from.blame(err)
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
