package mover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/internal/ownership"
)

// Repair gives each vnode and shard key exactly one owner, which the map names, and returns what it has done. It ends
// the parts that no driver can end, and leaves the other moves alone. It deletes no row but a destination's
// uncommitted copy of what the source has. After an error it can be repeated.
//
// flush must put all cached rows out of reach. Repair calls it before any shard begins to serve more.
func (m *Mover) Repair(ctx context.Context, flush func(context.Context) error) (done []string, err error) {
	ring, err := m.deps.latestRing(ctx)
	if err != nil {
		return nil, err
	}
	// Its locks keep out changes of tables, and other repairs. They block no client, and must outlast a pause, after
	// which this repair goes on over other sessions.
	work, err := m.beginTableWork(ctx, TableChange{Home: cmp.Or(ring.Home, ring.Shards[0])}, ring.Shards, false)
	if err != nil {
		return nil, err
	}
	defer work.Close(ctx)
	r := &repair{work: work, deps: m.deps}
	err = r.run(ctx, flush)
	return r.done, err
}

// repair is one call of Repair.
type repair struct {
	work *TableWork
	deps Deps
	done []string

	cluster ownership.Cluster
	vnodes  map[uint16]string // the owners that it has chosen
	keys    []keyOwner
}

// keyOwner is the chosen owner of a shard key, and that of its vnode.
type keyOwner struct {
	ownership.Claim
	owner, vnodeOwner string
	override          bool
}

func (r *repair) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.work.mover.log.Warn("ownership is repaired", "what", text)
	r.done = append(r.done, text)
}

// readOwnership is an ownershipReader.
func (w *TableWork) readOwnership(ctx context.Context, name string) (*ownership.Shard, error) {
	if w.conns[name] == nil {
		return nil, fmt.Errorf("shard %s was added meanwhile", name)
	}
	s, err := ownership.Read(ctx, w.conns[name], name)
	return s, onShardError(name, err)
}

func (r *repair) run(ctx context.Context, flush func(context.Context) error) error {
	_, faults, err := r.deps.findFaults(ctx, r.work.readOwnership)
	if err != nil || faults.None() {
		return err
	}
	for _, p := range faults.Parts {
		if err := r.endPart(ctx, p); err != nil {
			return fmt.Errorf("part %d: %w", p.ID, err)
		}
	}
	if r.cluster, faults, err = r.deps.findFaults(ctx, r.work.readOwnership); err != nil {
		return err
	}
	if err := r.chooseVnodeOwners(ctx, faults.Claims); err != nil {
		return err
	}
	if err := r.chooseKeyOwners(ctx, faults.Claims); err != nil {
		return err
	}
	// The map goes first, so that a repair that is interrupted chooses the same owners again.
	if err := r.publish(ctx); err != nil {
		return err
	}
	if err := r.onEachShard(ctx, r.revoke); err != nil {
		return err
	}
	if err := flush(ctx); err != nil {
		return err
	}
	return r.onEachShard(ctx, r.grant)
}

func (r *repair) chooseVnodeOwners(ctx context.Context, claims []ownership.Claim) error {
	claims = slices.DeleteFunc(slices.Clone(claims), func(c ownership.Claim) bool { return c.Key != "" })
	rows := scope{without: slices.Collect(maps.Keys(r.cluster.Overrides))}
	rows.vnodes = each.Map(claims, func(c ownership.Claim) uint16 { return c.Vnode })
	holding, err := r.holders(ctx, rows)
	if err != nil {
		return err
	}
	r.vnodes = map[uint16]string{}
	given, withRows := map[string]int{}, map[string]int{}
	for _, c := range claims {
		owner := c.Owner(holding[c.Vnode])
		if owner == "" {
			return undecided(fmt.Sprintf("vnode %d", c.Vnode), holding[c.Vnode])
		}
		r.vnodes[c.Vnode] = owner
		if given[owner]++; slices.Contains(holding[c.Vnode], owner) {
			withRows[owner]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		r.note("shard %s alone owns %d vnodes now; it has rows of %d of them", name, given[name], withRows[name])
	}
	return nil
}

// chooseKeyOwners also covers the sound keys of repaired vnodes, which a new owner must know of (I9).
func (r *repair) chooseKeyOwners(ctx context.Context, broken []ownership.Claim) error {
	for _, c := range r.cluster.KeyClaims() {
		k := keyOwner{Claim: c, vnodeOwner: r.vnodes[c.Vnode]}
		if k.vnodeOwner == "" && !slices.ContainsFunc(broken, func(b ownership.Claim) bool { return b.Key == c.Key }) {
			continue
		}
		if c.Moving {
			return fmt.Errorf("shard key %s is being moved: let that move end, or cancel it", shard.QuoteKey(c.Key))
		}
		k.vnodeOwner = cmp.Or(k.vnodeOwner, r.cluster.Claim(c.Vnode, "").Mapped)
		holding, err := r.holders(ctx, scope{vnodes: []uint16{c.Vnode}, key: c.Key})
		if err != nil {
			return err
		}
		c.Mapped = cmp.Or(r.cluster.Overrides[c.Key], k.vnodeOwner)
		if k.owner = c.Owner(holding[c.Vnode]); k.owner == "" {
			return undecided("shard key "+shard.QuoteKey(c.Key), holding[c.Vnode])
		}
		k.override = k.owner != k.vnodeOwner || r.cluster.Overrides[c.Key] != ""
		r.keys = append(r.keys, k)
		r.note("shard %s alone owns shard key %s now", k.owner, shard.QuoteKey(c.Key))
	}
	return nil
}

func undecided(what string, holding []string) error {
	return fmt.Errorf("the shards %s have rows of %s, and the map names none of them: delete the outdated rows, "+
		"in a transaction that runs set local ringside.mover = 'on'", strings.Join(holding, " and "), what)
}

// holders returns, by vnode, the shards that have rows of a scope.
func (r *repair) holders(ctx context.Context, rows scope) (map[uint16][]string, error) {
	holding := map[uint16][]string{}
	if len(rows.vnodes) == 0 {
		return holding, nil
	}
	for _, s := range r.cluster.Shards {
		conn := r.work.conns[s.Name]
		tables, err := describe(ctx, conn)
		if err != nil {
			return nil, onShardError(s.Name, err)
		}
		found, has := []string{"false"}, map[uint16]bool{}
		for _, t := range tables {
			if !t.searchable() {
				return nil, fmt.Errorf("shard %s: the rows of table %s cannot be found by their vnode: run %s",
					s.Name, t.Name, t.attaching(nil))
			}
			if t.scanned() {
				if err := scanVnodes(ctx, conn, &t, rows, has); err != nil {
					return nil, onShardError(s.Name, err)
				}
				continue
			}
			// A scalar subquery probes the index for each vnode, where EXISTS might hash the whole table.
			found = append(found, fmt.Sprintf(`(select true from %s r where %s = wanted.vnode%s limit 1)`,
				t.Name, t.vnodeOf("r."), rows.also(&t)))
		}
		var vnodes []uint16
		err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: `begin; set local enable_seqscan = off`},
			func(tx pgx.Tx) error {
				return tx.QueryRow(ctx, `select array(select vnode from unnest($1::int[]) wanted (vnode) where `+
					strings.Join(found, " or ")+`)`, numbersOf(rows.vnodes)).Scan(&vnodes)
			})
		if err != nil {
			return nil, onShardError(s.Name, err)
		}
		for _, v := range vnodes {
			has[v] = true
		}
		for v := range has {
			holding[v] = append(holding[v], s.Name)
		}
	}
	return holding, nil
}

// scanVnodes adds the vnodes of which a table has rows, but for the shard keys that the scope leaves out. It reads the
// table once, for as long as ctx allows.
func scanVnodes(ctx context.Context, conn *pgx.Conn, t *table, rows scope, has map[uint16]bool) error {
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: `begin; set local statement_timeout = 0`},
		func(tx pgx.Tx) error {
			var vnodes []uint16
			err := tx.QueryRow(ctx, fmt.Sprintf(`select array(select distinct %s from %s where %s is not null%s)`,
				t.vnode(), t.Name, t.ShardBy, rows.also(t))).Scan(&vnodes)
			for _, v := range vnodes {
				has[v] = true
			}
			return err
		})
}

func (r *repair) vnodesOf(name string) (vnodes []uint16) {
	for v, owner := range r.vnodes {
		if owner == name {
			vnodes = append(vnodes, v)
		}
	}
	slices.Sort(vnodes)
	return vnodes
}

func (r *repair) publish(ctx context.Context) error {
	var changes []catalog.NewPart
	for _, s := range r.cluster.Shards {
		changes = append(changes, catalog.NewPart{To: s.Name, Vnodes: r.vnodesOf(s.Name)})
	}
	for _, k := range r.keys {
		changes = append(changes, catalog.NewPart{To: k.owner, Key: k.Key, Clear: !k.override})
	}
	for _, change := range slices.DeleteFunc(changes, r.deps.Ring().has) {
		if err := r.deps.Publish(ctx, 0, change); err != nil {
			return err
		}
	}
	return nil
}

// onEachShard runs the statements that queue has for a shard in one transaction, while no writer is inside.
func (r *repair) onEachShard(ctx context.Context, queue func(*pgx.Batch, *ownership.Shard)) error {
	for _, of := range r.cluster.Shards {
		var b pgx.Batch
		if queue(&b, of); b.Len() == 0 {
			continue
		}
		// Each key's vnode is written, so that transactions with older snapshots fail, as in markVnode.
		for _, k := range r.keys {
			b.Queue(`update ringside.owner set overrides = exists (select from ringside.override k where k.vnode = $1)
where vnode = $1`, int32(k.Vnode))
		}
		s := &side{shard: of.Name, access: r.deps.access()}
		err := s.exclusively(ctx, func(ctx context.Context, tx pgx.Tx) error {
			if err := tx.SendBatch(ctx, &b).Close(); err != nil {
				return err
			}
			return forward(ctx, tx)
		})
		if s.close(); err == nil {
			err = r.work.awaitShards(ctx, syncStandbys, of.Name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

const setKeySQL = `insert into ringside.override as k (shard_key, vnode, state, moved_to) values ($1, $2, $3, $4)
on conflict (shard_key) do update set state = $3, moved_to = $4 where k.move_id is null`

// revoke makes a shard refuse what others are to own. Its rows stay.
func (r *repair) revoke(b *pgx.Batch, s *ownership.Shard) {
	for _, other := range r.cluster.Shards {
		if vnodes := r.vnodesOf(other.Name); other != s && len(vnodes) > 0 {
			b.Queue(`update ringside.owner set state = 'moved', moved_to = $2 where move_id is null and vnode `+listed,
				numbersOf(vnodes), other.Name)
		}
	}
	for _, k := range r.keys {
		if _, recorded := s.Keys[k.Key]; k.owner != s.Name && (recorded || k.vnodeOwner == s.Name) {
			b.Queue(setKeySQL, k.Key, int32(k.Vnode), "moved", k.owner)
		}
	}
}

func (r *repair) grant(b *pgx.Batch, s *ownership.Shard) {
	if vnodes := r.vnodesOf(s.Name); len(vnodes) > 0 {
		b.Queue(`insert into ringside.owner as o (vnode, state, epoch) select n, 'owned', $2 from unnest($1::int[]) n
on conflict (vnode) do update set state = 'owned', moved_to = null where o.move_id is null`,
			numbersOf(vnodes), int64(r.deps.Ring().Epoch))
	}
	for _, k := range r.keys {
		switch {
		case k.owner != s.Name:
		case k.override:
			b.Queue(setKeySQL, k.Key, int32(k.Vnode), "owned", nil)
		default:
			b.Queue(`delete from ringside.override where shard_key = $1 and move_id is null`, k.Key)
		}
	}
}
