package mover

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/pgcatalog/fetch"
	"ringside/ring"

	"github.com/jackc/pgx/v5"
)

// route is rows that are to go from one shard to another, with a session on each.
type route struct {
	from, to            *pgx.Conn
	source, destination string
	scope               *scope
}

// probeTime bounds a search for one row that would make a move go wrong. Such a row is usually found at once, while
// showing that there is none may take a scan of the table.
const probeTime = 2 * time.Second

// probeSQL selects the text of an expression for one row that meets a condition.
func probeSQL(expression, from, where string) string {
	return fmt.Sprintf(`select (%s)::text from %s where %s limit 1`, expression, from, where)
}

// probeLimit gives each query of a search probeTime.
func probeLimit(int) time.Duration { return probeTime }

// sharedLimit makes the queries of a search share probeTime, since large tables use up any time, and leaves most of ctx
// to the rest of a plan. A query that uses up its time leaves as much to the later ones.
func sharedLimit(ctx context.Context) func(left int) time.Duration {
	budget := probeTime
	if deadline, ok := ctx.Deadline(); ok {
		budget = min(budget, time.Until(deadline)/10)
	}
	end := time.Now().Add(budget)
	return func(left int) time.Duration { return time.Until(end) / time.Duration(min(left, 2)) }
}

// inScope is the condition that a vnode is one of a route's, for search. The queries share a bit for each vnode, since
// a list of thousands would take longer to read than most tables.
func inScope(vnode string) string {
	return `pg_catalog.get_bit((select ` + fetch.Shared + `::bit varying), ` + vnode + `) = 1`
}

// search is fetch.Search on the source, for queries that may use inScope.
func (r route) search(ctx context.Context, queries []string, limit func(int) time.Duration) ([]string, error) {
	bits := bytes.Repeat([]byte{'0'}, ring.Vnodes)
	for _, v := range r.scope.vnodes {
		bits[v] = '1'
	}
	return fetch.Search(ctx, r.from, queries, string(bits), limit)
}

// moves is the condition that a row of a table is in the scope, for search.
func (r route) moves(t *table) string {
	return fmt.Sprintf("%s between %d and %d and %s%s",
		t.vnode(), slices.Min(r.scope.vnodes), slices.Max(r.scope.vnodes), inScope(t.vnode()), r.scope.also(t))
}

// partition is a partition that holds rows.
type partition struct {
	Name string
	// Constraint is the condition that its rows meet. That of a hash partition names a table by its oid, so it can be
	// compared between shards, as Shape, but not evaluated on another one.
	Constraint, Shape string
}

// partitionsOf returns the partitions of those tables that have some, by the names of the tables.
func partitionsOf(ctx context.Context, conn *pgx.Conn, tables []table) (map[string][]partition, error) {
	var names, queries []string
	for _, t := range tables {
		if t.def.Kind == "p" {
			names, queries = append(names, t.Name), append(queries, fmt.Sprintf(partitionsSQL, t.OID))
		}
	}
	answers, err := fetch.Each(ctx, conn, queries)
	all := map[string][]partition{}
	for i, answer := range answers {
		var partitions []partition
		if err := json.Unmarshal([]byte(answer), &partitions); err != nil {
			return nil, err
		}
		all[names[i]] = partitions
	}
	return all, err
}

const partitionsSQL = `select coalesce(pg_catalog.json_agg(pg_catalog.json_build_object('name', p.relid::text,
	'constraint', c.text, 'shape',
	pg_catalog.regexp_replace(c.text, $$satisfies_hash_partition\('\d+'::oid$$, 'satisfies_hash_partition(', 'g'))
	order by p.relid::text), '[]')
from pg_catalog.pg_partition_tree(%d::oid) p,
	lateral (select coalesce(pg_catalog.pg_get_partition_constraintdef(p.relid), 'true')) c(text)
where p.isleaf`

// judgePartitions looks for rows that no partition of the destination takes. The shards may be partitioned differently.
func (r route) judgePartitions(ctx context.Context, source, destination []table) (found findings, err error) {
	there, err := partitionsOf(ctx, r.to, destination)
	if err != nil || len(there) == 0 {
		return found, err
	}
	here, err := partitionsOf(ctx, r.from, source)
	if err != nil {
		return found, err
	}
	var names, lacking, queries []string
	for i := range source {
		t := &source[i]
		if _, partitioned := there[t.Name]; !partitioned || !t.searchable() {
			continue
		}
		if t.def.Kind != "p" {
			here[t.Name] = []partition{{Name: t.Name}}
		}
		unmatched, taken := compareLayouts(here[t.Name], there[t.Name])
		if len(unmatched) == 0 {
			continue
		}
		misfit := "false"
		if taken != "" {
			misfit = r.moves(t) + " and (" + taken + ") is not true"
		}
		names, lacking = append(names, t.Name), append(lacking, strings.Join(unmatched, ", "))
		queries = append(queries, probeSQL("tableoid::regclass", t.Name, misfit))
	}
	holders, err := r.search(ctx, queries, probeLimit)
	for i, holder := range holders {
		if holder != "" {
			found.refused = append(found.refused, fmt.Sprintf("table %s has no partition on shard %s for rows that %s "+
				"holds on shard %s: create it there", names[i], r.destination, holder, r.source))
		} else {
			found.notes = append(found.notes, fmt.Sprintf("table %s: shard %s has no partition with the bounds of %s: "+
				"the move fails if a row fits none of its partitions", names[i], r.destination, lacking[i]))
		}
	}
	return found, err
}

// compareLayouts returns the source's partitions that the destination has no equal of, and the condition that the
// destination takes a row; empty if the source cannot evaluate that. Pure.
func compareLayouts(source, destination []partition) (unmatched []string, taken string) {
	for _, p := range source {
		if !slices.ContainsFunc(destination, func(o partition) bool { return o.Shape == p.Shape }) {
			unmatched = append(unmatched, p.Name)
		}
	}
	conditions := []string{"false"}
	for _, p := range destination {
		if p.Shape != p.Constraint {
			return unmatched, ""
		}
		conditions = append(conditions, "("+p.Constraint+")")
	}
	return unmatched, strings.Join(conditions, " or ")
}
