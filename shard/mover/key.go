package mover

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// readKey reads what a shard says of the key, and keeps others from changing it before the transaction ends.
func (p *part) readKey(ctx context.Context, tx pgx.Tx) (c shard.KeyClaim, err error) {
	if err := alone(ctx, tx); err != nil {
		return c, err
	}
	err = tx.QueryRow(ctx, `select coalesce(o.state, ''), coalesce(o.move_id is not null, false) or coalesce(k.move_id is not null, false), coalesce(k.state, '')
from (values (1)) one left join ringside.owner o on o.vnode = $1 left join ringside.override k on k.shard_key = $2`, int32(p.spec.Vnodes[0]), p.spec.Key).
		Scan(&c.Vnode, &c.Moving, &c.Key)
	return c, err
}

// beginKey puts the shard key under the part on one shard, if it may be: on the destination (step MoveExpect) it becomes incoming, where it must be nobody's and without
// rows; on the source nothing changes for anybody yet.
func (p *part) beginKey(ctx context.Context, tx pgx.Tx, s *side, step shard.MoveStep) error {
	c, err := p.readKey(ctx, tx)
	if err != nil {
		return err
	}
	if why := c.ForKey(step, p.spec.Clear, p.atHome()); why != "" {
		return fmt.Errorf("%w: shard %s: %s", errNotOwned, s.shard, why)
	}
	_, err = tx.Exec(ctx, `insert into ringside.override (shard_key, vnode, state, move_id) values ($1, $2, $3, $4)
on conflict (shard_key) do update set state = $3, move_id = $4, moved_to = null`, p.spec.Key, int32(p.spec.Vnodes[0]), string(c.KeyWith(step, p.atHome())), p.spec.ID)
	if err == nil {
		err = p.markVnode(ctx, tx)
	}
	if err == nil && step == shard.MoveExpect {
		err = p.rows.empty(ctx, tx, p.rows.scope)
	}
	return err
}

// markVnode says that the key's vnode has overrides. It is written also if that is known: transactions whose snapshot is older than the key's row must fail.
func (p *part) markVnode(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `update ringside.owner set overrides = true where vnode = $1`, int32(p.spec.Vnodes[0]))
	return err
}

// settleOwners ends the part's say about its vnodes, or its key.
func (p *part) settleOwners(ctx context.Context, s *side, tx pgx.Tx, step shard.MoveStep) error {
	switch {
	case p.spec.Key != "":
		for _, sql := range p.keyEndings(step) {
			if _, err := tx.Exec(ctx, sql, s.part, s.peer); err != nil {
				return err
			}
		}
	case step == shard.MoveRestore: // writers wait for it
		if _, err := tx.Exec(ctx, vnodeEnding(step), numbersOf(p.spec.Vnodes), s.part, s.peer); err != nil {
			return err
		}
	default:
		if _, err := p.piecemeal(ctx, tx, p.spec.Vnodes, vnodeEnding(step), s.part, s.peer); err != nil {
			return err
		}
	}
	if _, err := tx.Exec(ctx, `delete from ringside.change where part = $1`, s.part); err != nil {
		return err
	}
	// Where a part's vnodes are has been known since it began, unless it is called off.
	if p.spec.Key != "" || step == shard.MoveRestore || step == shard.MoveWipe {
		if err := forward(ctx, tx); err != nil {
			return err
		}
	}
	// What is remembered of parts that have ended keeps late drivers from beginning anew. Nobody is that late.
	if _, err := tx.Exec(ctx, `delete from ringside.part where state = 'gone' and changed_at < now() - interval '30 days'`); err != nil {
		return err
	}
	return s.unpin(ctx, tx) // last: see begins
}

// vnodeEnding is the statement by which a part leaves some of its vnodes, as they are after the step. Its parameters are those, the part and the other shard.
func vnodeEnding(step shard.MoveStep) string {
	set := map[shard.MoveStep]string{
		shard.MoveForget:  `state = 'owned', moved_to = null`,
		shard.MoveRestore: `state = state`,
		shard.MoveClean:   `state = 'moved', moved_to = $3`,
		shard.MoveWipe:    `state = 'cancelled', moved_to = $3`,
	}[step]
	return `update ringside.owner set move_id = null, ` + set + ` where vnode = any($1) and move_id = $2 and $3::text is not null`
}

// keyEndings are the statements by which a part leaves its key, as that is after the step. Their parameters are the part and the other shard.
func (p *part) keyEndings(step shard.MoveStep) []string {
	const needsPeer = ` and $2::text is not null`
	const (
		moved   = `update ringside.override set state = 'moved', moved_to = $2, move_id = null where move_id = $1`
		owned   = `update ringside.override set state = 'owned', moved_to = null, move_id = null where move_id = $1` + needsPeer
		byVnode = `with gone as (delete from ringside.override where move_id = $1` + needsPeer + ` and state %s returning shard_key, vnode)
update ringside.owner o set overrides = exists (select from ringside.override k where k.vnode = o.vnode and k.shard_key <> g.shard_key) from gone g where o.vnode = g.vnode`
	)
	switch {
	case step == shard.MoveForget && p.spec.Clear:
		return []string{fmt.Sprintf(byVnode, `is not null`)}
	case step == shard.MoveForget:
		return []string{owned}
	case step == shard.MoveRestore:
		return []string{fmt.Sprintf(byVnode, `= 'vnode'`), owned}
	}
	return []string{moved}
}
