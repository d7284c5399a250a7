package ddl

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/display"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file shards a table to which a migration gives a foreign key to a sharded table. Package check chooses the shard
// key. The table gets its guard on every shard, inside the migration's transaction, and that alone makes it sharded for
// every sidecar and every mover. So a rollback leaves nothing, and the record that follows the commit may get lost.
//
// No other transaction knows a table that the migration has created. For an older one, which must be empty, the
// migration holds a lock that keeps writers out, and sets a fence (Change.BeforeCommit). If a sidecar misses that and
// sends a row to the home shard, the guard refuses it unless it belongs there.

// movesRowsSQL returns "true" if the shard is giving or taking rows in a move.
const movesRowsSQL = `select pg_catalog.convert_to((exists (
	select from ringside.part where state in ('owned', 'incoming', 'frozen', 'closed')))::text, 'UTF8')`

// hasRowStatement replaces strayRowStatement for a table of which the transaction's snapshot may lack rows. Above READ
// COMMITTED it also counts a table as having rows if its file is not empty, because of this race:
//
//  1. A migration takes its snapshot at REPEATABLE READ.
//  2. Another client inserts into the empty home table, and commits.
//  3. The migration locks that table, and sees no row.
var hasRowStatement = wire.Own(`select ringside.has_stray_row($1, $2)
	or pg_catalog.current_setting('transaction_isolation') not in ('read committed', 'read uncommitted')
		and pg_catalog.pg_relation_size(pg_catalog.convert_from($1, 'UTF8')::pg_catalog.regclass) > 0`)

// newTables tracks the tables that one transaction shards, because it has given them a foreign key to a sharded table.
type newTables struct {
	// expected is true if a DDL statement of the transaction may have added a foreign key.
	expected bool
	// asOf is the schema with the transaction's uncommitted DDL, as it was after the last search for tables to shard,
	// or nil before the first. No search is needed while it is current.
	asOf *bind.Schema
	// guarded lists the tables that the transaction has sharded by giving them the guard, which refuses rows that
	// belong on another shard. A rollback to a savepoint may have undone that for some.
	guarded []check.NewTable
}

// ExpectForeignKey records that the next DDL statement, which is meant for all shards, may add a foreign key.
// ShardNewTables then searches for tables to shard.
func (c *Change) ExpectForeignKey() { c.review.tables.expected = true }

// HasNewTables reports whether ShardNewTables has sharded any table in this transaction. Only the transaction's own
// schema can route the rows of such a table.
func (c *Change) HasNewTables() bool { return len(c.review.tables.guarded) > 0 }

// ShardNewTables shards the tables to which the transaction has given a foreign key to a sharded table, or that replace
// a sharded table, and reports whether this call has sharded any. It may refuse the migration because such a table has
// rows, or because rows are being moved. It does nothing outside a transaction block. Call it before the commit, and
// before each statement other than DDL that may use a table.
func (c *Change) ShardNewTables(env Env) (sharded bool, err error) {
	n := &c.review.tables
	mayRefer := n.expected && c.namedSharded || c.inCode && !env.Topology.Current().HomeOwnsAll()
	searched := n.asOf != nil && n.asOf == c.ownSchema
	if !mayRefer || searched || !env.InBlock || env.ReadCatalogs == nil {
		return false, nil
	}
	tables, err := c.review.shardNewTables(env)
	if err != nil {
		return false, err
	}
	if len(tables) > 0 {
		n.guarded = append(n.guarded, tables...)
		c.namedSharded = true
		c.deferral.refuse()
		c.ForgetSchema()
	}
	n.asOf, err = c.Schema(env)
	return len(tables) > 0, err
}

// shardNewTables shards and returns the tables that the migration has given a foreign key to a sharded table, or that
// replace a sharded table. On every shard it gives them the trigger that refuses rows of another shard. It refuses the
// migration if their existing rows prevent sharding, or while rows are being moved between shards. If the home shard
// has all rows, the foreign keys hold without sharding, so existing rows then only make it shard no table.
func (r *review) shardNewTables(env Env) ([]check.NewTable, error) {
	if err := r.loadCommitted(env); err != nil {
		return nil, err
	}
	sessions, err := env.everyShard()
	if err != nil {
		return nil, err
	}
	home, err := env.uncommittedTables(sessions[:1])
	if err != nil {
		return nil, err
	}
	tables := check.Replacements(r.before, home[0])
	tables = append(tables, check.ShardNewTables(r.before, home[0])...)
	if len(tables) == 0 {
		return nil, nil
	}
	if env.Topology.Current().HomeOwnsAll() {
		if filled, err := r.findFilled(sessions[:1], tables); filled != nil || err != nil {
			return nil, err
		}
	}
	if err := refuseDuringMove(env, sessions, tables[0]); err != nil {
		return nil, err
	}
	for _, s := range sessions { // The shards come in the order in which DDL takes its locks.
		for _, table := range tables {
			s.Post(guardTableStatement, wire.BinaryArguments([]byte(table.Quoted), []byte(table.Key.Name)))
		}
		if err := s.Settle(); err != nil {
			return nil, sqlerr.FailedOn(s.Shard(), nil, err)
		}
	}
	filled, err := r.findFilled(sessions, tables) // Adding the guards has locked the tables, so no row can arrive.
	if filled != nil {
		return nil, refuseMigration(fixForFilled(filled.Plain(), filled.Key.Name),
			"%s refers to the sharded table %s, and cannot be sharded with it since it has rows already",
			filled.Quoted, filled.Parent.Quoted)
	}
	return tables, err
}

// fixForFilled returns the hint for a home table that has got rows before its foreign key to a sharded table. column is
// the shard key to suggest.
func fixForFilled(table, column string) string {
	return "Add the foreign key before the first row, which shards the table. If the rows are committed, first run " +
		display.Command("table", "shard", table, "--by", column) + "."
}

// findFilled returns the first of tables whose rows keep it from being sharded, or nil. A table that existed before
// must be empty. One that the transaction has created may have rows that are on the right shard.
func (r *review) findFilled(sessions []*backend.Backend, tables []check.NewTable) (*check.NewTable, error) {
	for _, table := range tables {
		for _, part := range table.Tree() {
			search := strayRowStatement
			rows := check.Sharded{Table: part.Quoted, Column: table.Key.Name}
			if r.before.Table(part.OID) != nil {
				search = hasRowStatement
				rows.Column = ""
			}
			switch shard, err := findRow(sessions, search, rows); {
			case err != nil:
				return nil, err
			case shard != "":
				return &table, nil
			}
		}
	}
	return nil, nil
}

// refuseDuringMove returns a refusal to shard table if a shard of the sessions is moving rows. That spares the move,
// whose driver would cancel it on finding a sharded table that it has not copied. A later move waits for the
// migration's lock on the parent. If the check comes too early, that cancellation keeps the rows safe.
func refuseDuringMove(env Env, sessions []*backend.Backend, table check.NewTable) error {
	for _, s := range sessions {
		moves, err := env.ReadCommitted(s.Shard(), movesRowsSQL)
		if err != nil {
			return err
		}
		if string(moves) == "true" {
			return refuseMigration("Repeat it when the move has ended: see `ringside move status`.",
				"%s would be sharded with %s, while rows are being moved", table.Quoted, table.Parent.Quoted)
		}
	}
	return nil
}

// RecordNewTables adds to the topology the tables that the committed transaction has sharded because of new foreign
// keys, and sends the client a notice for each. It warns the client if the topology cannot be updated. Call it after
// AfterEnd.
func (c *Change) RecordNewTables(env Env) {
	if !c.HasNewTables() {
		return
	}
	schema := env.Schemas.Current(env.Topology.Current())
	if schema == nil {
		return
	}
	oids := map[string]uint32{}
	for _, table := range c.review.tables.guarded {
		now := schema.ByOID(table.OID)
		if now == nil || now.GuardedBy == "" {
			continue
		}
		if name := now.Schema + "." + now.Name; oids[name] == 0 {
			oids[name] = now.OID
			env.Client.Warn(sqlerr.Refuse("00000", "", "table %s is sharded by %s, since it refers to %s",
				name, now.GuardedBy, table.Parent.Plain()))
		}
	}
	if len(oids) == 0 || env.FollowTables == nil {
		return
	}
	var err error
	env.Task.Offload(func(ctx context.Context) { err = env.FollowTables(ctx, oids) })
	if err != nil {
		names := slices.Sorted(maps.Keys(oids))
		env.Log.Warn("the sharding of new tables has not been recorded", "tables", names, "error", err)
		env.warn("Their rows are routed and moved all the same.",
			fmt.Sprintf("the cluster has not recorded the sharding of %s: %v", strings.Join(names, ", "), err))
	}
}
