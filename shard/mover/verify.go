package mover

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/ring"
	"ringside/shard"
)

// Verification says whether the shards have what the shard map says, and nothing else.
type Verification struct {
	Epoch  uint64
	Shards []VerifiedShard
	Faults []string // empty: all is well
}

// VerifiedShard is what was found on one shard.
type VerifiedShard struct {
	Name   string
	Keys   int   // shard keys that it owns by overrides
	Vnodes int   // that it owns
	Rows   int64 // of sharded tables
	Astray int64 // of them, those of vnodes that it does not own, and that no move under way accounts for
	Moving int   // vnodes, and shard keys, that are being moved, from it or to it
}

// Verify compares the shards with the map, within ctx. It reads each sharded table as a whole, attached or not, and
// compares the copies of each reference table.
func (m *Mover) Verify(ctx context.Context) Verification {
	r := m.deps.Ring()
	v := Verification{Epoch: r.Epoch}
	owners := make([]int, ring.Vnodes) // how many
	moving := make([]bool, ring.Vnodes)
	keys := map[string][]verifiedKey{} // by shard
	whole := true
	sharded, err := m.deps.sharded(ctx)
	if err != nil {
		v.Faults = append(v.Faults, fmt.Sprintf("not all could be looked at: %v", err))
	}
	placements := m.deps.withKeyspaces(sharded)
	for i, name := range r.Shards {
		found, err := m.verifyShard(ctx, name, placements)
		if err != nil {
			v.Faults = append(v.Faults, fmt.Sprintf("not all could be looked at: %v", err))
			whole = false
			continue
		}
		keys[name] = found.keys
		strangers := 0
		for _, n := range found.moving {
			moving[n] = true
		}
		for _, n := range found.owned {
			owners[n]++
			if int(r.Owners[n]) != i && !moving[n] {
				strangers++
			}
		}
		if strangers > 0 {
			v.Faults = append(v.Faults, fmt.Sprintf("shard %s owns %d vnodes that the shard map gives to others", name, strangers))
		}
		v.Faults = append(v.Faults, found.faults...)
		v.Shards = append(v.Shards, found.VerifiedShard)
	}
	nobody, several := 0, 0
	for n, count := range owners {
		switch {
		case count > 1:
			several++
		case count == 0 && !moving[n]:
			nobody++
		}
	}
	if several > 0 {
		v.Faults = append(v.Faults, fmt.Sprintf("%d vnodes are owned by more than one shard", several))
	}
	if nobody > 0 && whole {
		v.Faults = append(v.Faults, fmt.Sprintf("%d vnodes are owned by no shard", nobody))
	}
	if whole {
		v.Faults = append(v.Faults, keyFaults(r, keys, moving)...)
	}
	if whole && slices.ContainsFunc(v.Shards, func(s VerifiedShard) bool { return s.Moving > 0 }) {
		v.Faults = append(v.Faults, m.deps.partFaults(ctx)...)
	}
	v.Faults = append(v.Faults, m.verifyCopies(ctx, r)...)
	if m.deps.Ring().Epoch != r.Epoch && len(v.Faults) > 0 {
		v.Faults = append(v.Faults, "the map changed meanwhile: look again")
	}
	return v
}

// verifiedKey is what a shard says of one shard key.
type verifiedKey struct {
	Key    string
	Vnode  int32
	State  string
	Moving bool
}

// keyFaults compares what shards say of shard keys with the overrides. What is being moved is left out. Pure.
func keyFaults(r Ring, keys map[string][]verifiedKey, moving []bool) (faults []string) {
	owners, known := map[string][]string{}, map[string]bool{}
	busy := map[string]bool{}
	for name, list := range keys {
		for _, k := range list {
			busy[k.Key] = busy[k.Key] || k.Moving || moving[k.Vnode]
			if k.State == "owned" {
				owners[k.Key] = append(owners[k.Key], name)
			}
			known[k.Key] = known[k.Key] || r.owner(uint16(k.Vnode)) == name
		}
	}
	hasher := ring.NewHasher()
	for _, key := range slices.Sorted(maps.Keys(r.Overrides)) {
		if !busy[key] && !moving[hasher.Vnode([]byte(key))] && (!slices.Equal(owners[key], []string{r.Overrides[key]}) || !known[key]) {
			faults = append(faults, fmt.Sprintf("shard key %s has an override to shard %s; it is owned by %q, and the owner of its vnode knows: %t", shard.QuoteKey(key), r.Overrides[key], owners[key], known[key]))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(owners)) {
		if _, apart := r.Overrides[key]; !apart && !busy[key] {
			faults = append(faults, fmt.Sprintf("shard key %s has no override, and is owned apart from its vnode by %q", shard.QuoteKey(key), owners[key]))
		}
	}
	return faults
}

// inspection is what was found on one shard, in one snapshot.
type inspection struct {
	VerifiedShard
	owned, moving []int32 // vnodes
	keys          []verifiedKey
	faults        []string // of its tables
}

func (m *Mover) verifyShard(ctx context.Context, name string, placements []Placement) (found inspection, err error) {
	found.Name = name
	err = onShard(ctx, name, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		snapshot := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}
		return pgx.BeginTxFunc(ctx, conn, snapshot, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `set local statement_timeout = 0`); err != nil { // ctx bounds it
				return err
			}
			if err := found.readOwners(ctx, tx); err != nil {
				return err
			}
			return found.countTables(ctx, conn, placements)
		})
	})
	return found, err
}

func (f *inspection) readOwners(ctx context.Context, tx pgx.Tx) error {
	err := tx.QueryRow(ctx, `select
	coalesce(array_agg(vnode) filter (where state in ('owned', 'frozen', 'closed')), '{}'),
	coalesce(array_agg(vnode) filter (where move_id is not null), '{}')
from ringside.ownership`).Scan(&f.owned, &f.moving)
	if err != nil {
		return err
	}
	rows, err := tx.Query(ctx, `select shard_key, vnode, state, move_id is not null
	from ringside.key_ownership order by 1`)
	if err != nil {
		return err
	}
	f.keys, err = pgx.CollectRows(rows, pgx.RowToStructByPos[verifiedKey])
	f.Vnodes, f.Moving = len(f.owned), len(f.moving)
	for _, k := range f.keys {
		if k.State == "owned" {
			f.Keys++
		}
		if k.Moving {
			f.Moving++
		}
	}
	return err
}

// countTables counts the rows of each table that is guarded or ought to be, by the column that they are looked up by.
func (f *inspection) countTables(ctx context.Context, conn *pgx.Conn, placements []Placement) error {
	tables, err := describe(ctx, conn)
	if err != nil {
		return err
	}
	required, err := resolve(ctx, conn, placements)
	if err != nil {
		return err
	}
	counted := map[int64]bool{}
	for _, r := range required {
		why := r.unmet(tables)
		if why == "" {
			continue
		}
		// A shard may lack a table until it gets rows, and a table need not be attached until its rows move.
		if r.oid == 0 && f.Vnodes+f.Keys > 0 || r.among(tables) != nil {
			f.faults = append(f.faults, fmt.Sprintf("shard %s: %s", f.Name, why))
		}
		if r.oid == 0 || r.Home || counted[r.oid] {
			continue
		}
		counted[r.oid] = true
		if r.Column == "" {
			err = f.countUnplaced(ctx, conn, r)
		} else {
			err = f.count(ctx, conn, &table{Name: r.name, ShardBy: pgx.Identifier{r.Column}.Sanitize()})
		}
		if err != nil {
			return err
		}
	}
	for i := range tables {
		switch t := &tables[i]; {
		case counted[t.OID]:
		case t.ShardBy == "":
			f.faults = append(f.faults, fmt.Sprintf("shard %s: table %s has lost its shard key: run %s",
				f.Name, t.Name, t.attaching(nil)))
		default:
			if err := f.count(ctx, conn, t); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *inspection) count(ctx context.Context, conn *pgx.Conn, t *table) error {
	var rows, astray int64
	err := conn.QueryRow(ctx, `select coalesce(sum(n), 0)::bigint, coalesce(sum(n) filter (where
	case when k.shard_key is null
	then o.vnode is null or o.state not in ('owned', 'frozen', 'closed') and o.move_id is null
	else k.state not in ('owned', 'frozen', 'closed') and k.move_id is null end), 0)::bigint
from (select `+t.vnodeOf("r.")+` as vnode, x.shard_key, count(*) as n from `+t.Name+` r
	left join ringside.override x on x.shard_key = (r.`+t.ShardBy+`::text collate "C") group by 1, 2) t
left join ringside.ownership o on o.vnode = t.vnode
left join ringside.key_ownership k on k.shard_key = t.shard_key`).Scan(&rows, &astray)
	f.Rows, f.Astray = f.Rows+rows, f.Astray+astray
	if astray > 0 {
		f.faults = append(f.faults, fmt.Sprintf("shard %s holds %d rows of table %s that are out of reach: "+
			"it does not own their %s",
			f.Name, astray, t.Name, t.ShardBy))
	}
	return err
}

// countUnplaced counts the rows of a table whose shard key is not known. Only a shard that owns everything is sure
// to own them.
func (f *inspection) countUnplaced(ctx context.Context, conn *pgx.Conn, r requirement) error {
	var rows int64
	err := conn.QueryRow(ctx, `select count(*) from `+r.name).Scan(&rows)
	f.Rows += rows
	if rows > 0 && (f.Vnodes < ring.Vnodes || len(f.keys) > f.Keys) {
		f.faults = append(f.faults, fmt.Sprintf("shard %s holds %d rows of table %s, which is not attached, "+
			"so they may be out of reach: run %s",
			f.Name, rows, r.name, check.ShardCommand(r.Table, "")))
	}
	return err
}
