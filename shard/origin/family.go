package origin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/shard/keyspace"
)

// family is the keyspaces whose rows are in one table, or in one tree of partitions.
//
// A writer must know all keys of its row before it commits, in order to poison their entries (promise P3). It can
// derive them only for keyspaces that name rows alike. So one way of naming rows is the primary one: the keyspaces that
// have it are cached and written, and each write invalidates the row in all of them. The others are secondary: they are
// read from the shard every time, and take no writes.
type family struct {
	members []*keyspace.Keyspace // in the order of the configuration
	primary *keyspace.Keyspace   // nil without members
}

// ShardKeys tells by which columns the cluster has placed rows.
type ShardKeys interface {
	// ShardKey returns the column by which a keyspace's table is spread over the shards, or "" if it is not, or that
	// is not recorded. It must not block.
	ShardKey(table string) string
}

// Layout tells what a shard lacks of the cluster's rows.
type Layout interface {
	// JudgesCode says whether a write is refused on a shard if its triggers may need what that lacks, and whether it is
	// the home shard. It must not block.
	JudgesCode(shard string) (judges, home bool)
	// HasSeveralShards says whether a transaction can commit on more than one shard. It must not block.
	HasSeveralShards() bool
}

const shardedBySQL = `select shard_by::text from ringside.sharded_table where tbl = $1::bigint::oid`

// fetchShardedBy returns the shard key of the guard on a table; empty if it has none.
func fetchShardedBy(ctx context.Context, conn *pgx.Conn, table uint32) (column string, err error) {
	err = conn.QueryRow(ctx, shardedBySQL, pgx.QueryExecModeExec, int64(table)).Scan(&column)
	// A shard whose schema is not upgraded yet lacks the view.
	if errors.Is(err, pgx.ErrNoRows) || code(err) == codeUndefinedTable {
		return "", nil
	}
	return column, err
}

// findFamily finds the family of a described table among the keyspaces. Only if they disagree does it call guardedBy,
// for the shard key of the guard on the table's root.
func (p *pool) findFamily(
	d *description, among []*keyspace.Keyspace, guardedBy func() (string, error),
) (family, error) {
	var f family
	for _, ks := range among {
		if slices.Contains(d.Related, ks.Table) {
			f.members = append(f.members, ks)
		}
	}
	var shardedBy string
	if slices.ContainsFunc(f.members, func(ks *keyspace.Keyspace) bool { return ks.ShardBy != f.members[0].ShardBy }) {
		var err error
		if shardedBy, err = guardedBy(); err != nil {
			return family{}, err
		}
		for _, ks := range f.members {
			if shardedBy == "" && p.cfg.ShardKeys != nil {
				shardedBy = p.cfg.ShardKeys.ShardKey(ks.Table)
			}
		}
	}
	f.primary = choosePrimary(f.members, shardedBy, d.PrimaryKey)
	return f, nil
}

// choosePrimary prefers the keyspace whose shard key is the one that the table is sharded by, then the one whose fields
// are the primary key, and then the first.
func choosePrimary(members []*keyspace.Keyspace, shardedBy string, primaryKey []string) *keyspace.Keyspace {
	var best *keyspace.Keyspace
	bestRank := -1
	for _, ks := range members {
		rank := 0
		if ks.ShardBy == shardedBy {
			rank += 2
		}
		if ks.HasColumns(primaryKey) {
			rank++
		}
		if rank > bestRank {
			best, bestRank = ks, rank
		}
	}
	return best
}

func (f family) isSecondary(ks *keyspace.Keyspace) bool {
	return f.primary != nil && !ks.NamesRowsLike(f.primary)
}

// misroutes reports whether the keys of ks lead to other shards than those that have their rows.
func (f family) misroutes(ks *keyspace.Keyspace) bool {
	return f.primary != nil && ks.ShardBy != f.primary.ShardBy
}

// aliases returns the other keys under which the row of k may be cached.
func (f family) aliases(k *keyspace.Key) []keyspace.Key {
	var keys []keyspace.Key
	for _, ks := range f.members {
		if ks.Name == k.Keyspace.Name {
			continue
		}
		if alias, ok := k.In(ks); ok {
			keys = append(keys, alias)
		}
	}
	return keys
}

// whySecondary gives the cause, the effect and the cure for a secondary keyspace.
func (f family) whySecondary(ks *keyspace.Keyspace) string {
	cause, effect := "by other key columns", "is not cached and takes no writes"
	if f.misroutes(ks) {
		cause = fmt.Sprintf("with the shard key %s, not %s", f.primary.ShardBy, ks.ShardBy)
		effect += ", and cannot be read while the table is spread over several shards"
	}
	return fmt.Sprintf("keyspace %s names the same rows %s, so keyspace %s %s: use keyspace %[1]s, or give both the "+
		"same fields and shard_by", f.primary.Name, cause, ks.Name, effect)
}

// restrict applies the limits of a secondary keyspace to the rows that were loaded for its keys.
func (f *Fleet) restrict(p *pool, ks *keyspace.Keyspace, keys []keyspace.Key, rows []Row) {
	t := p.knownTable(ks.Table)
	if t == nil || !t.family.isSecondary(ks) {
		return
	}
	misrouted := t.family.misroutes(ks) && len(f.all()) > 1
	for i := range rows {
		if misrouted && !keys[i].Home {
			rows[i] = Row{Err: p.refusal(t, t.family.whySecondary(ks))}
		}
		rows[i].Uncacheable = true
	}
}
