package mover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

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

// probe returns the text of an expression for one row that meets a condition; empty: none was found in time.
func probe(ctx context.Context, conn *pgx.Conn, expression, from, where string) (string, error) {
	row, err := rowWith(ctx, conn, "statement_timeout = "+milliseconds(probeTime),
		fmt.Sprintf(`select (%s)::text from %s where %s limit 1`, expression, from, where))
	if code(err) == "57014" && ctx.Err() == nil {
		return "", nil
	}
	if len(row) == 0 {
		return "", err
	}
	return row[0], err
}

// partition is a partition that holds rows.
type partition struct {
	Name string
	// Constraint is the condition that its rows meet. That of a hash partition names a table by its oid, so it can be
	// compared between shards, as Shape, but not evaluated on another one.
	Constraint, Shape string
}

func partitionsOf(ctx context.Context, conn *pgx.Conn, t *table) ([]partition, error) {
	rows, err := conn.Query(ctx, `select p.relid::text, c.text,
	pg_catalog.regexp_replace(c.text, $$satisfies_hash_partition\('\d+'::oid$$, 'satisfies_hash_partition(', 'g')
from pg_catalog.pg_partition_tree($1::text::regclass) p,
	lateral (select coalesce(pg_catalog.pg_get_partition_constraintdef(p.relid), 'true')) c(text)
where p.isleaf order by 1`, t.Name)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[partition])
}

// judgePartitions looks for rows that no partition of the destination takes. The shards may be partitioned differently.
func (r route) judgePartitions(ctx context.Context, t *table) (found findings, err error) {
	var partitioned bool
	err = r.to.QueryRow(ctx, `select relkind = 'p' from pg_catalog.pg_class where oid = $1::text::regclass`,
		t.Name).Scan(&partitioned)
	if err != nil || !partitioned || !t.searchable() {
		return found, err
	}
	there, err := partitionsOf(ctx, r.to, t)
	if err != nil {
		return found, err
	}
	here := []partition{{Name: t.Name}}
	if t.Kind == "p" {
		if here, err = partitionsOf(ctx, r.from, t); err != nil {
			return found, err
		}
	}
	unmatched, taken := compareLayouts(here, there)
	if len(unmatched) == 0 {
		return found, nil
	}
	if taken != "" {
		name, err := probe(ctx, r.from, "tableoid::regclass", t.Name, r.scope.all(t)+" and ("+taken+") is not true")
		if err != nil {
			return found, err
		}
		if name != "" {
			found.refused = []string{fmt.Sprintf("table %s has no partition on shard %s for rows that %s holds on "+
				"shard %s: create it there",
				t.Name, r.destination, name, r.source)}
			return found, nil
		}
	}
	found.notes = []string{fmt.Sprintf("table %s: shard %s has no partition with the bounds of %s: "+
		"the move fails if a row fits none of its partitions",
		t.Name, r.destination, strings.Join(unmatched, ", "))}
	return found, nil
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
