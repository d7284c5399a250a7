package uninstall

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// refuseUnfinishedWork refuses while rows or keys are on their way: they may be on two servers, or on the wrong one.
func (s *survey) refuseUnfinishedWork(ctx context.Context) {
	const changing = "a change of the cache servers is not finished: start a sidecar, and let it end or run " +
		"`ringside cache cancel`"
	for _, c := range s.caches {
		// A marker that is newer than the topology is all that tells of a change that another sidecar has seen.
		if c.foreign != "" || c.marker.Epoch <= 1 || s.topology != nil && c.marker.Epoch <= s.topology.Epoch {
			continue
		}
		steps := slices.Collect(maps.Values(c.marker.Steps))
		if slices.Contains(steps, topology.Open) || slices.Contains(steps, topology.Held) {
			s.plan.refuse(changing)
		}
		s.plan.warn("the ring has changed, and data_dir does not have the last one: list each cache server that a " +
			"command has added under caches, or it keeps ringside's keys")
	}
	t := s.topology
	if t == nil {
		return
	}
	if t.Changing() && s.copy == nil { // a copy has none of those cache servers
		s.plan.refuse(changing)
	}
	for _, table := range t.Tables() {
		switch table.Step {
		case topology.TableCopying, topology.TableCommitting, topology.TableSwitching, topology.TableCleaning:
			s.plan.refuse("the rows of table %s are being distributed: start a sidecar, and let it end or run `%s`",
				table.Name, display.Command("table", "detach", table.Name, "--wait"))
		case topology.TableReplicating, topology.TableReleasing:
			s.plan.refuse("the copies of table %s are being made or deleted: start a sidecar, and let it end", table.Name)
		}
	}
	for _, db := range s.databases {
		s.refusePreparedBranch(ctx, db)
		if moving, err := db.moving(ctx, t); err != nil {
			s.plan.refuse("%v cannot be read (%v): run the command again", db, err)
		} else if moving {
			s.plan.refuse("a move of rows is not finished: start a sidecar, and let it end or run " +
				"`ringside move cancel ID`")
		}
	}
}

// refusePreparedBranch refuses while a transaction may be committed on one shard only. Its decision is in a table that
// would be dropped.
func (s *survey) refusePreparedBranch(ctx context.Context, db *database) {
	if !db.asShard.ours() {
		return
	}
	var prepared bool
	if err := db.conn.QueryRow(ctx, `select `+origin.HasBranchSQL).Scan(&prepared); err != nil {
		s.plan.refuse("%v cannot be read (%v): run the command again", db, err)
	} else if prepared {
		s.plan.refuse("%v has a prepared branch of a transaction across shards: start a sidecar, which resolves it", db)
	}
}

// moving reports whether the catalog, or a shard of t, knows of a move that has not ended.
func (db *database) moving(ctx context.Context, t *topology.Topology) (moving bool, err error) {
	sql := `select false`
	if db.catalog && db.asCatalog.ours() {
		sql += ` or exists (select from ringside.move_part where state in ('waiting', 'running'))`
	}
	if db.asShard.ours() && t.ShardIndex(db.shardName) >= 0 {
		sql += ` or exists (select from ringside.part where state not in ('', 'gone'))`
	}
	err = db.conn.QueryRow(ctx, sql).Scan(&moving)
	return moving, err
}

// locateRows tells which shard has the rows, and refuses if several have some. A shard that owns no vnode has none of
// the cluster's rows, whatever its tables hold.
func (s *survey) locateRows(ctx context.Context) {
	t := s.topology
	if t == nil {
		return
	}
	var holder string // the shard that has rows, or else the home shard
	var filled, others []string
	for _, db := range s.databases {
		i := slices.IndexFunc(db.shards, func(name string) bool { return name == t.Home() || len(t.Holding(name)) > 0 })
		if i < 0 || db.asShard.foreign {
			continue
		}
		name := db.shards[i]
		here := fmt.Sprintf("shard %s (%s)", name, db.location)
		if name != t.Home() {
			others = append(others, name)
		} else if holder = cmp.Or(holder, here); t.HomeOwnsAll() {
			break
		}
		table, err := db.tableWithRows(ctx, s.shardedTables(), name == t.Home())
		if err != nil {
			s.plan.refuse("it is not known whether %v has rows (%v): run the command again", db, err)
		}
		if table != "" {
			holder, filled = here, append(filled, fmt.Sprintf("%s (table %s)", name, table))
		}
	}
	if len(filled) > 1 {
		s.plan.refuse("rows lie on several shards, %s: start a sidecar, run `ringside shard weight NAME 0` for %s, "+
			"`ringside override clear KEY` for each override, and then `ringside move start --wait`",
			strings.Join(filled, " and "), some(others))
	} else if holder != "" && s.copy == nil { // a copy may lack shards
		s.plan.tell("all rows are on %s", holder)
	}
}

// shardedTables returns the tables that are sharded, with or without the guard, as keyspaces name them.
func (s *survey) shardedTables() []string {
	var names []string
	for _, table := range s.topology.Tables() {
		if table.Kind == topology.ShardedTable {
			names = append(names, table.Name)
		}
	}
	for _, ks := range s.d.Config.Set().Keyspaces() {
		if !s.topology.OnHome(ks) {
			names = append(names, ks.Table)
		}
	}
	return names
}

// tablesSQL lists the tables that are named in $1 or have the guard and then, with $2, the application's other tables.
var tablesSQL = `select pg_catalog.format('%I.%I', n.nspname, c.relname)
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace, lateral (
	select coalesce(c.oid in (select ` + shard.ResolveTableSQL("name") + ` from pg_catalog.unnest($1::text[]) name
		union all select tgrelid from pg_catalog.pg_trigger where tgname = 'ringside_guard'), false)) t(sharded)
where t.sharded or $2::boolean and c.relkind = 'r' and c.relpersistence <> 't'
	and n.nspname not in ('pg_catalog', 'information_schema')
	and not (n.nspname = 'ringside' and c.relname = any (` + shard.OwnRelationsSQL + `))
order by t.sharded desc, 1`

// tableWithRows returns one of a shard's tables that has rows; empty if there is none. Of the home shard every table
// counts. So does one whose rows the role may not see.
func (db *database) tableWithRows(ctx context.Context, sharded []string, home bool) (string, error) {
	rows, _ := db.conn.Query(ctx, tablesSQL, sharded, home) // with the role's search_path, as keyspaces are resolved
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return "", err
	}
	for _, table := range tables {
		var has bool
		err := db.read(ctx, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, `select exists (select from `+table+`)`).Scan(&has)
		})
		if has || pgcatalog.SQLState(err) == codeNotPermitted {
			return table, nil
		}
		if err != nil {
			return "", err
		}
	}
	return "", nil
}
