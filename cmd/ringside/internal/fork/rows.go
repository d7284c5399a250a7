package fork

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/ring"
	"ringside/sidecar/topology"
)

const (
	vnodesSQL = `select coalesce(array_agg(vnode) filter (where state in ('owned', 'frozen', 'closed')), '{}'),
	coalesce(array_agg(vnode) filter (where move_id is not null), '{}') from ringside.ownership`

	// tablesSQL lists the sharded tables, each with the percentage of its pages that makes a sample of 1 MiB. A sample is
	// enough, since a dump through the SQL port has the whole share of each other shard.
	tablesSQL = `select tbl::regclass::text, quote_ident(shard_by), least(100, 100.0 * (1 << 20) / greatest(1,
	pg_relation_size(tbl), (select sum(pg_relation_size(relid)) from pg_partition_tree(tbl))))::float8
from ringside.sharded_table where shard_by is not null`

	// foreignRowSQL takes the columns of tablesSQL. It passes over keys that have an override or are being moved.
	foreignRowSQL = `select exists (
	select from (select distinct %[2]s::text collate "C" from %[1]s tablesample system (%[3]f) offset 0) r (key)
	left join ringside.ownership o on o.vnode = ringside.vnode(r.key)
	where coalesce(o.state, '') not in ('owned', 'frozen', 'closed') and o.move_id is null
		and not exists (select from ringside.key_ownership k where k.shard_key = r.key))`
)

// rowCensus finds out whether the copies of the shards fit together. Otherwise queries would miss rows, or count them
// twice.
type rowCensus struct {
	owners [ring.Vnodes]int // how many shards claim each vnode
	moving []int32
}

func (p *Plan) checkRows(ctx context.Context) error {
	if len(p.Next.Shards) == 1 {
		return nil
	}
	var census rowCensus
	for _, sh := range p.Next.Shards {
		if err := p.countShard(ctx, sh, &census); err != nil {
			return fmt.Errorf("shard %s: %w", sh.Name, err)
		}
	}
	for _, vnode := range census.moving {
		census.owners[vnode] = 1
	}
	if vnode := slices.IndexFunc(census.owners[:], func(n int) bool { return n != 1 }); vnode >= 0 {
		return fmt.Errorf("%d of the shards own vnode %d, so rows have moved between their copies: copy all databases "+
			"again while no move runs", census.owners[vnode], vnode)
	}
	return nil
}

func (p *Plan) countShard(ctx context.Context, sh topology.Shard, census *rowCensus) error {
	conn, err := p.d.Shard(ctx, sh, session)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	var owned, moving []int32
	if err := conn.QueryRow(ctx, vnodesSQL).Scan(&owned, &moving); err != nil {
		return err
	}
	for _, vnode := range owned {
		census.owners[vnode]++
	}
	census.moving = append(census.moving, moving...)
	return refuseForeignRows(ctx, conn)
}

func refuseForeignRows(ctx context.Context, conn *pgx.Conn) error {
	var listed bool // not in the first release's schema, which had no SQL port either
	err := conn.QueryRow(ctx, `select to_regclass('ringside.sharded_table') is not null`).Scan(&listed)
	if err != nil || !listed {
		return err
	}
	type table struct {
		Name, Key string // quoted
		Percent   float64
	}
	rows, _ := conn.Query(ctx, tablesSQL) // CollectRows returns the error
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[table])
	if err != nil {
		return err
	}
	for _, t := range tables {
		var foreign bool
		if err := conn.QueryRow(ctx, fmt.Sprintf(foreignRowSQL, t.Name, t.Key, t.Percent)).Scan(&foreign); err != nil {
			return fmt.Errorf("table %s: %w", t.Name, err)
		}
		if foreign {
			return fmt.Errorf("table %s has rows of other shards, as after a dump through the SQL port: dump each shard "+
				"directly. To use such a dump as one database, list only that in the file and run `ringside uninstall`", t.Name)
		}
	}
	return nil
}
