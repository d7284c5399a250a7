package mover

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
)

// A shard that refuses a write names the one to go to. Only the name depends on what is here, never the refusal.

// forward brings those names up to date for transactions with older snapshots. tx is READ COMMITTED. Two that write the large object at once would fail, or put an older
// state over a newer one, so they take turns, and look only when they have theirs.
func forward(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `select from ringside.forwarding for update; select ringside.forward()`)
	return err
}

// tellOthers lets the shards beside the part's two name its destination: those that have had the rows before, and the one that owns a key's vnode. One that cannot be told
// names the shard before, which knows.
func (p *part) tellOthers(ctx context.Context) {
	var told sync.WaitGroup
	for _, name := range p.deps.Ring().Shards {
		if name == p.spec.From || name == p.spec.To {
			continue
		}
		told.Go(func() {
			err := onShard(ctx, name, p.deps, p.tell)
			if err != nil && ctx.Err() == nil {
				p.log.Warn("a shard was not told where the rows are now", "shard", name, "error", err)
			}
		})
	}
	told.Wait()
}

// tell is tellOthers for one shard.
func (p *part) tell(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	table, where, which := "ringside.owner", ` where vnode = any($1)`, any(numbersOf(p.spec.Vnodes))
	if p.spec.Key != "" {
		table, where, which = "ringside.override", ` where shard_key = $1`, p.spec.Key
	}
	where += ` and state = 'moved' and move_id is null and moved_to is distinct from $2`
	// Most have never had them, and even an update of no row would void their summary of owners.
	var concerned bool
	if err := conn.QueryRow(ctx, `select exists (select from `+table+where+`)`, which, p.spec.To).Scan(&concerned); err != nil || !concerned {
		return err
	}
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `update `+table+` set moved_to = $2`+where, which, p.spec.To); err != nil {
			return err
		}
		return forward(ctx, tx)
	})
}
