package failover

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
)

// briefSQL keeps a table that is locked, or has no index on its id, from delaying inserts after every restart.
const briefSQL = `set local statement_timeout = '500ms'; set local row_security = off`

// wasRestored tells a restart of the home shard from the start of an older copy of its files: after that, another
// shard has a mark or an id that a sequence has yet to give. A shard that does not answer is an error, unless this
// sidecar has seen the present incarnation follow the one for which the sequences were last checked.
func (r *raise) wasRestored(ctx context.Context) (bool, error) {
	var readable []sequence
	err := r.on(ctx, r.home, r.each(func(q *sequence, ctx context.Context, tx pgx.Tx) error {
		if !q.mayUse {
			return nil
		}
		err := q.peekLast(ctx, tx)
		readable = append(readable, *q)
		return err
	}))
	if err != nil {
		return false, err
	}
	ahead, errs := make([]bool, len(r.shards)), make([]error, len(r.shards))
	var all sync.WaitGroup
	for i, name := range r.shards {
		if name != r.home {
			all.Go(func() { ahead[i], errs[i] = r.isAhead(ctx, name, readable) })
		}
	}
	all.Wait()
	if slices.Contains(ahead, true) {
		return true, nil
	}
	if r.before(r.incarnation) == r.checked {
		return false, nil
	}
	return false, cmp.Or(errs...)
}

// isAhead needs the shard's marks. Its rows add only the ids that no sidecar has drawn, so a table that cannot be
// scanned is left out.
func (r *raise) isAhead(ctx context.Context, name string, sequences []sequence) (bool, error) {
	for _, q := range sequences {
		last := q.last
		if err := r.on(ctx, name, q.passMarks); err != nil || q.last != last {
			return err == nil, err
		}
		err := r.on(ctx, name, func(ctx context.Context, tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, briefSQL); err != nil {
				return err
			}
			if err := q.avoidCopy(ctx, tx); err != nil {
				return err
			}
			return q.scan(ctx, tx)
		})
		if err != nil {
			r.log.Info("a shard's ids were not compared with their sequence", "shard", name, "sequence", q.name, "error", err)
		}
		if q.used > 0 {
			return true, nil
		}
	}
	return false, nil
}

// peekLast is readLast without a draw. A sequence that has given no value counts as being at its start.
func (q *sequence) peekLast(ctx context.Context, tx pgx.Tx) error {
	return tx.QueryRow(ctx, `select coalesce(pg_catalog.pg_sequence_last_value($1::oid),
	greatest(-9223372036854775807, least(9223372036854775807, start_value::numeric - increment))::int8)
from pg_catalog.pg_sequence_parameters($1::oid)`, q.oid).Scan(&q.last)
}
