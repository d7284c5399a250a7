package mover

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/shard"
)

// sharded reads from the catalog which tables must move with the vnodes.
func (d Deps) sharded(ctx context.Context) ([]Placement, error) {
	if d.Sharded == nil {
		return nil, nil
	}
	all, err := d.Sharded(ctx)
	if err != nil {
		return nil, fmt.Errorf("the sharded tables cannot be read from the catalog: %w", err)
	}
	return all, nil
}

func (d Deps) keyspaceTables() []string {
	if d.Tables == nil {
		return nil
	}
	return d.Tables()
}

// withKeyspaces adds the tables of the keyspaces, as they are now, to those of the catalog. It does no I/O.
func (d Deps) withKeyspaces(sharded []Placement) []Placement {
	all := slices.Clone(sharded)
	for _, name := range d.keyspaceTables() {
		all = append(all, Placement{Table: name})
	}
	return all
}

// requirement is a Placement as one shard resolves it.
type requirement struct {
	Placement
	oid     int64  // 0: the shard has no such table
	name    string // quoted, with its schema
	guarded bool
}

// resolveSQL gives a partition's guarded root in its place.
var resolveSQL = `select coalesce(c.oid::bigint, 0),
	coalesce(pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname), ''),
	exists (select from pg_catalog.pg_trigger g where g.tgrelid = c.oid and g.tgname = 'ringside_guard')
from pg_catalog.unnest($1::text[]) with ordinality as w(name, i)
left join pg_catalog.pg_class c on c.oid = ringside.guard_root(` + shard.ResolveTableSQL("w.name") + `)
left join pg_catalog.pg_namespace n on n.oid = c.relnamespace order by w.i`

// resolve finds the tables of placements on a shard, as the row statements do.
func resolve(ctx context.Context, conn *pgx.Conn, placements []Placement) ([]requirement, error) {
	rows, _ := conn.Query(ctx, resolveSQL, placedTables(placements)) // scanRequirements has the error
	return scanRequirements(rows, placements)
}

func placedTables(placements []Placement) []string {
	return each.Map(placements, func(p Placement) string { return p.Table })
}

func scanRequirements(rows pgx.Rows, placements []Placement) ([]requirement, error) {
	all, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (r requirement, err error) {
		err = row.Scan(&r.oid, &r.name, &r.guarded)
		return r, err
	})
	if err != nil {
		return nil, err
	}
	for i := range all {
		all[i].Placement = placements[i]
	}
	return essential(slices.DeleteFunc(all, func(r requirement) bool { return r.Home && !r.guarded })), nil
}

// essential leaves out each requirement that an earlier one implies. Pure.
func essential(all []requirement) (out []requirement) {
	for _, r := range all {
		implies := func(o requirement) bool {
			return o.oid == r.oid && o.Home == r.Home && (r.oid != 0 || o.Table == r.Table) &&
				(r.Column == "" || o.Column == r.Column)
		}
		if !slices.ContainsFunc(out, implies) {
			out = append(out, r)
		}
	}
	return out
}

// among returns its table, or nil if that is not guarded.
func (r requirement) among(tables []table) *table {
	if i := slices.IndexFunc(tables, func(t table) bool { return t.OID == r.oid }); i >= 0 {
		return &tables[i]
	}
	return nil
}

// unmet says why a move would put rows of the table out of reach; empty: it would not. Pure.
func (r requirement) unmet(tables []table) string {
	switch t := r.among(tables); {
	case r.Home:
		return fmt.Sprintf("table %s is a home table, but it is attached, so its rows would be moved out of reach: "+
			"run %s, or %s", r.Table, check.DetachCommand(r.Table), check.ShardCommand(r.Table, ""))
	case r.oid == 0:
		return fmt.Sprintf("table %s does not exist: create it as it is on the other shards, or run %s",
			r.Table, check.DetachCommand(r.Table))
	case t == nil:
		return fmt.Sprintf("table %s is not attached, so its rows would stay behind: run %s",
			r.Table, check.ShardCommand(r.Table, r.Column))
	case r.Column != "" && r.Column != t.ShardColumn:
		return fmt.Sprintf("table %s is attached by column %s, but its rows are looked up by %s: "+
			"correct the keyspace's shard_by, or run %s, then %s",
			r.Table, t.ShardColumn, r.Column, check.DetachCommand(r.Table), check.ShardCommand(r.Table, r.Column))
	}
	return ""
}
