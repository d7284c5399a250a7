package mover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/shard"
)

// scope says which rows a part moves: those of vnodes, but for shard keys that overrides place; or those of one shard key.
type scope struct {
	vnodes  []uint16
	key     string   // empty: vnodes
	without []string // of vnodes: shard keys that do not go with them, wherever their rows are
	known   bool     // without was read
}

// also is what a condition on the vnode needs besides.
func (s *scope) also(t *table) string {
	by := fmt.Sprintf(` and (%s::text collate "C")`, t.ShardBy)
	switch {
	case s.key != "":
		return by + " = " + quoteText(s.key)
	case len(s.without) > 0:
		quoted := each.Map(s.without, quoteText)
		return by + " not in (" + strings.Join(quoted, ", ") + ")"
	}
	return ""
}

// mine is the condition that a row is one of the part's, on a shard that knows of the part; on another one nothing is. It is a look at the owner of each row's vnode: with a list of
// the part's vnodes the planner, which takes it for short until the table of owners is analyzed, has gone through all rows for each of thousands of them.
func (s *scope) mine(t *table, part int64) string {
	if s.key != "" {
		return fmt.Sprintf("%s = (select k.vnode from ringside.override k where k.move_id = %d)", t.vnode(), part) + s.also(t)
	}
	vnode := t.vnodeOf(t.Name + ".") // ringside.owner may have a column of the shard key's name
	return fmt.Sprintf("(select o.move_id from ringside.owner o where o.vnode = %s) = %d", vnode, part) + s.also(t)
}

// enlisted is mine for the rows of a page, which are of the part's vnodes already. It is decided once for all of them,
// so that no row's vnode is computed.
func (s *scope) enlisted(p page, part int64) string {
	if s.key != "" {
		return s.mine(p.table, part)
	}
	return fmt.Sprintf("(select count(*) from ringside.owner o where o.vnode between %d and %d and o.move_id = %d) = %d",
		p.vnodes[0], p.vnodes[len(p.vnodes)-1], part, len(p.vnodes))
}

// all is the condition that a row is in the scope, on any shard.
func (s *scope) all(t *table) string {
	return t.within(slices.Sorted(slices.Values(s.vnodes))) + s.also(t)
}

// listed is the condition that a vnode is one of the thousands in a statement's first parameter. Of "= any($1)" the planner would weigh each, for 20 ms and more, though
// the table is empty.
const listed = `in (select pg_catalog.unnest($1::int[]))`

// apart lists the shard keys of vnodes that a shard knows to be placed by overrides. The owner of a vnode knows them all.
func apart(ctx context.Context, q querier, vnodes []uint16) (keys []string, err error) {
	err = q.QueryRow(ctx, `select coalesce(array_agg(shard_key order by shard_key), '{}') from ringside.override where vnode `+listed, numbersOf(vnodes)).Scan(&keys)
	return keys, err
}

// alone keeps others from beginning to move keys or vnodes on this shard before the transaction ends: a key's row and its vnode's are looked at together.
func alone(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `lock table ringside.override in share row exclusive mode`)
	return err
}

// begins ends the transaction by which a part becomes known to a shard. It lets others with an older snapshot, which do not see the part, know that one has begun
// (ringside.guard_truncate). That comes last, since whoever changes the view keeps writers waiting while its row is locked, and who truncates a table has locked that before.
func begins(ctx context.Context, tx pgx.Tx) error {
	err := forward(ctx, tx)
	if err == nil {
		_, err = tx.Exec(ctx, `update ringside.view set cutover = cutover`)
	}
	return err
}

// expectVnodes makes the vnodes incoming on the destination, where they must be nobody's, and without rows. Their overrides become known there: from
// the owner, who knows all of them.
func (p *part) expectVnodes(ctx context.Context, tx pgx.Tx) error {
	if err := alone(ctx, tx); err != nil {
		return err
	}
	var keys, at []string
	var of []int32
	err := p.from.conn.QueryRow(ctx, `select coalesce(array_agg(shard_key order by shard_key), '{}'), coalesce(array_agg(vnode order by shard_key), '{}'),
	coalesce(array_agg(case state when 'moved' then coalesce(moved_to, '') else $2 end order by shard_key), '{}') from ringside.override where vnode `+listed,
		numbersOf(p.spec.Vnodes), p.spec.From).Scan(&keys, &of, &at)
	if err != nil {
		return p.from.blame(err)
	}
	n, err := p.piecemeal(ctx, tx, p.spec.Vnodes, `insert into ringside.owner as o (vnode, state, epoch, move_id, token, overrides) select n, 'incoming', $3, $2, $4, n = any($5) from unnest($1::int[]) n
on conflict (vnode) do update set state = 'incoming', epoch = $3, move_id = $2, token = $4, moved_to = null, overrides = excluded.overrides
where o.state in ('moved', 'cancelled') and o.move_id is null`, p.spec.ID, int64(p.deps.Ring().Epoch), int64(p.token), of)
	if err != nil {
		return err
	}
	if n != len(p.spec.Vnodes) {
		return fmt.Errorf("%w: shard %s can take only %d of %d: the others are its own, or in another move", errNotOwned, p.spec.To, n, len(p.spec.Vnodes))
	}
	var busy string
	err = tx.QueryRow(ctx, `select coalesce(min(shard_key), '') from ringside.override where vnode `+listed+` and (move_id is not null or state <> 'moved' and shard_key <> all($2))`,
		numbersOf(p.spec.Vnodes), keys).Scan(&busy)
	if err != nil {
		return err
	}
	if busy != "" {
		return fmt.Errorf("%w: shard key %s is in a move of its own on shard %s, or has an override that shard %s does not know of", errNotOwned, shard.QuoteKey(busy), p.spec.To, p.spec.From)
	}
	vnodes := numbersOf(p.spec.Vnodes)
	for _, do := range []struct {
		sql  string
		args []any
	}{
		{`delete from ringside.override where vnode ` + listed + ` and shard_key <> all($2)`, []any{vnodes, keys}},
		{`insert into ringside.override as o (shard_key, vnode, state, moved_to) select k, v, 'moved', m from unnest($1::text[], $2::int[], $3::text[]) x(k, v, m)
on conflict (shard_key) do update set moved_to = excluded.moved_to where o.state = 'moved'`, []any{keys, of, at}},
	} {
		if _, err := tx.Exec(ctx, do.sql, do.args...); err != nil {
			return err
		}
	}
	return p.rows.empty(ctx, tx, scope{vnodes: p.spec.Vnodes, without: keys})
}

// vnodesAtOnce is how many vnodes one statement changes what a shard keeps of: it takes some milliseconds.
const vnodesAtOnce = 512

// piecemeal changes what a shard keeps of many vnodes, so that others have their turn meanwhile: all at once would take a processor for a quarter of a second. The statement's first
// parameter are the vnodes of a piece. n is how many rows it has changed in all.
func (p *part) piecemeal(ctx context.Context, tx pgx.Tx, vnodes []uint16, sql string, args ...any) (n int, err error) {
	for some := range slices.Chunk(vnodes, vnodesAtOnce) {
		begun := time.Now()
		tag, err := tx.Exec(ctx, sql, append([]any{numbersOf(some)}, args...)...)
		if err == nil {
			err = p.throttle.restUpTo(ctx, time.Since(begun), restLocked)
		}
		if err != nil {
			return n, err
		}
		n += int(tag.RowsAffected())
	}
	return n, nil
}

// empty checks that the destination holds no rows of the part.
func (sel *selection) empty(ctx context.Context, tx pgx.Tx, s scope) error {
	for i := range sel.tables {
		t := &sel.tables[i]
		var rows bool
		// In the order of the index, so that it is used: the planner would rather read the whole table, in which it expects to find such rows soon.
		err := tx.QueryRow(ctx, fmt.Sprintf(`select count(*) > 0 from (select from %s where %s order by %s limit 1) x`,
			t.Name, s.all(t), t.vnode())).Scan(&rows)
		if err == nil && rows {
			err = fmt.Errorf("%w: table %s on shard %s holds rows of them already", errNotOwned, t.Name, sel.spec.To)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// enlistVnodes puts the vnodes under the part on the source, which must own them. Nothing changes for anybody yet. From now on no key of theirs begins to move.
func (p *part) enlistVnodes(ctx context.Context, tx pgx.Tx) error {
	if err := alone(ctx, tx); err != nil {
		return err
	}
	n, err := p.piecemeal(ctx, tx, p.spec.Vnodes, `update ringside.owner set move_id = $2, token = $3 where vnode = any($1) and state = 'owned' and move_id is null`,
		p.spec.ID, int64(p.token))
	if err != nil {
		return err
	}
	if n != len(p.spec.Vnodes) {
		return fmt.Errorf("%w: shard %s owns only %d of %d", errNotOwned, p.spec.From, n, len(p.spec.Vnodes))
	}
	here, err := apart(ctx, tx, p.spec.Vnodes)
	if err != nil {
		return err
	}
	there, err := apart(ctx, p.to.conn, p.spec.Vnodes)
	if err != nil {
		return p.to.blame(err)
	}
	var busy bool
	if err := tx.QueryRow(ctx, `select exists (select from ringside.override where vnode `+listed+` and move_id is not null)`, numbersOf(p.spec.Vnodes)).Scan(&busy); err != nil {
		return err
	}
	if busy || !slices.Equal(here, there) {
		return fmt.Errorf("%w: shard keys of them are being moved by overrides, or were since this move was begun", errNotOwned)
	}
	return nil
}
