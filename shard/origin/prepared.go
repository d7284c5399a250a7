package origin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// A commit on several shards shows on the deciding shard while its other branches are still prepared. So whoever reads
// one shard first waits for the branches that are prepared there (promise P10). Without that:
//
//  1. A transaction adds a job on s1 and its row on s2. It commits on s1.
//  2. A worker takes the job, and does not find the row.
//
// The wait is a statement of its own, since the read's snapshot must follow it.

// Stripes is a set of shard keys: bit n stands for those whose vnode is n modulo 64. A prepared branch has the stripes
// that it has changed in its name. Readers of other rows do not wait for it, which matters most while it is in doubt.
type Stripes uint64

// AllStripes stands for all rows, also those of home and reference tables. No other set has those.
const AllStripes = ^Stripes(0)

// With returns s with the stripe of a vnode.
func (s Stripes) With(vnode uint16) Stripes { return s | 1<<(vnode%64) }

// AwaitPreparedSQL waits for the prepared branches that may have changed rows in the stripes $2 (int8), and fails with
// 40001 after $1 (int4) milliseconds. It calls no function of ringside's unless the server has a prepared transaction.
const AwaitPreparedSQL = `select ringside.await_prepared($1, $2) from pg_catalog.pg_prepared_xact() limit 1`

// andAwaitPreparedSQL is AwaitPreparedSQL as a further column of lockSQL, with the parameters $4 and $5.
const andAwaitPreparedSQL = `, (select ringside.await_prepared($4, $5) from pg_catalog.pg_prepared_xact() limit 1)`

// awaitBranchesSQL is AwaitPreparedSQL that does not fail. It returns the stripes of the branches that are left, and
// null or no row if there are none.
const awaitBranchesSQL = `select ringside.await_branches($1, $2) from pg_catalog.pg_prepared_xact() limit 1`

// stripesOf returns the stripes of the rows of keys.
func stripesOf(keys ...keyspace.Key) (s Stripes) {
	for i := range keys {
		if !keys[i].Home {
			s = s.With(keys[i].ShardVnode)
		}
	}
	return s
}

// hasBranches reports whether a commit on several shards may leave a prepared branch on the shard.
func (p *pool) hasBranches() bool { return p.cfg.Layout != nil && p.cfg.Layout.HasSeveralShards() }

// waitArguments returns the parameters of the wait, which ends before its statement would time out.
func (p *pool) waitArguments(stripes Stripes) []any {
	return []any{int32(min(p.cfg.LockTimeout, p.cfg.LoadTimeout/2).Milliseconds()), int64(stripes)}
}

// queueWait adds to a batch the wait for the prepared branches that may have changed rows in stripes, if the shard can
// have any. When the batch has run, the result has the stripes of those that are left.
func (p *pool) queueWait(batch *pgx.Batch, stripes Stripes) *Stripes {
	left := new(Stripes)
	if !p.hasBranches() {
		return left
	}
	batch.Queue(awaitBranchesSQL, p.waitArguments(stripes)...).Query(func(rows pgx.Rows) error {
		var held *int64
		_, err := pgx.ForEachRow(rows, []any{&held}, func() error { return nil })
		if held != nil {
			*left = Stripes(*held)
		}
		return err
	})
	return left
}

// afterBranches runs a statement of one row behind the wait for the prepared branches that may have changed rows in
// stripes, in one round trip. It fails with shard.ErrLocked if such a branch is left.
func (p *pool) afterBranches(
	ctx context.Context, conn *pgx.Conn, stripes Stripes, scan func(pgx.Row) error, sql string, args ...any,
) error {
	var batch pgx.Batch
	left := p.queueWait(&batch, stripes)
	batch.Queue(sql, args...).QueryRow(scan)
	if err := conn.SendBatch(ctx, &batch).Close(); err != nil || *left == 0 {
		return err
	}
	return p.errPrepared()
}

// refusePrepared fails the rows of keys that the branches with the stripes left may have changed.
func (p *pool) refusePrepared(rows []Row, keys []keyspace.Key, left Stripes) {
	for i := range rows {
		if left == AllStripes || left&stripesOf(keys[i]) != 0 {
			rows[i] = Row{Err: p.errPrepared()}
		}
	}
}

func (p *pool) errPrepared() error {
	return fmt.Errorf("shard %s: a commit on several shards has not ended: %w", p.name, shard.ErrLocked)
}
