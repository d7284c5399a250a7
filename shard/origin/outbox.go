package origin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/internal/tabletoken"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// The outbox remembers the rows whose cached copies a committed write could not put out of reach. A row comes in with the write, in its transaction, and
// goes out when those copies are gone. Meanwhile the shard withholds the row: every answer to a question for the view says so (shard.Withheld),
// and no answer that does not say is taken for a confirmation.

// OutboxLimit is how many rows an outbox may hold for long. It takes more, and the sidecars then replace them by a flush.
const OutboxLimit = 4096

// ErrOutboxFull is how a shard with a schema before 15 refuses a SQL commit beyond OutboxLimit. Nothing was written.
var ErrOutboxFull = errors.New("too many rows wait for their cached copies to be deleted")

// Remembered is one row of the outbox.
type Remembered struct {
	ID         int64
	Key        []byte // the row's key, as text
	CacheVnode uint16
	ShardVnode uint16
}

// rememberSQL gives a row that is remembered already another id: whoever is seeing to it now may have done so before this write.
const rememberSQL = `with known as (update ringside.outbox set id = nextval('ringside.outbox_id_seq') where key = $1 returning 1),
added as (insert into ringside.outbox (key, vnode, shard_vnode) select $1, $2, $3
where not exists (select from known))
select ` + arrivingSQL

// arrivingSQL asks whether a row has come by the cut-over that holds the view. Until that is over somebody may have the former map, and not hear what this shard withholds.
const arrivingSQL = `exists (select from ringside.view v join ringside.part p on p.id = v.cutover and p.side = 'destination'
where p.id in ((select move_id from ringside.owner where vnode = $3), (select move_id from ringside.override where shard_key = $4))
or position('` + tabletoken.Prefix + `'::bytea in $1) = 1)`

var errArriving = fmt.Errorf("%w by every sidecar's map yet", shard.ErrNotOwner)

// remember adds a row to the outbox under its key and its aliases, in the session's transaction, which has passed the
// fence or done likewise. After an error the transaction must not be committed.
func remember(ctx context.Context, conn *pgx.Conn, k *keyspace.Key, aliases []keyspace.Key) error {
	var batch pgx.Batch // a cascade may have thousands of keys
	for _, k := range append([]keyspace.Key{*k}, aliases...) {
		query := batch.Queue(rememberSQL, k.Text, int32(k.CacheVnode), int32(k.ShardVnode), string(k.ShardKey))
		query.QueryRow(func(row pgx.Row) error {
			var arriving bool
			err := row.Scan(&arriving)
			if err == nil && arriving {
				return errArriving
			}
			return err
		})
	}
	return conn.SendBatch(ctx, &batch).Close()
}

// ownedSQL takes the locks of a writer, and asks for the owner afterwards.
var ownedSQL = fmt.Sprintf(`select pg_advisory_xact_lock_shared(%d, 0), pg_advisory_xact_lock_shared(%d, $1)`, LockGlobal, LockStripe)

// Remember adds a row to the outbox of a shard whose write is committed already. The error may be shard.ErrNotOwner if the row has moved
// since, or has only just come; after any other one the row may or may not be remembered.
func (f *Fleet) Remember(ctx context.Context, name string, k *keyspace.Key) error {
	return f.onOutbox(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, ownedSQL, int32(k.ShardVnode)%LockStripes); err != nil {
				return err
			}
			var owned bool
			err := tx.QueryRow(ctx, `select coalesce((select state from ringside.key_ownership where shard_key = $2),
	(select state from ringside.ownership where vnode = $1)) is not distinct from 'owned'`, int32(k.ShardVnode), string(k.ShardKey)).Scan(&owned)
			if err == nil && !owned && !k.Home {
				err = fmt.Errorf("vnode %d: %w", k.ShardVnode, shard.ErrNotOwner)
			}
			if err != nil {
				return err
			}
			return remember(ctx, conn, k, nil)
		})
	})
}

// Outbox returns up to limit rows that a shard has remembered for at least that long, any of them: the first ones may be those that nobody can do
// anything about. Those from before the shard's clock was set back are long enough ago.
func (f *Fleet) Outbox(ctx context.Context, name string, age time.Duration, limit int) (list []Remembered, err error) {
	err = f.onOutbox(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		found, err := conn.Query(ctx, `select id, key, vnode, shard_vnode from ringside.outbox where at not between clock_timestamp() - make_interval(secs => $1) and clock_timestamp() order by random() limit $2`,
			age.Seconds(), limit)
		if err != nil {
			return err
		}
		list, err = pgx.CollectRows(found, pgx.RowToStructByPos[Remembered])
		return err
	})
	return list, err
}

// Settled takes rows out of a shard's outbox: their copies are gone. It skips those that a writer is renewing, which
// get another id anyway: waiting for them could deadlock with that writer.
func (f *Fleet) Settled(ctx context.Context, name string, ids []int64) error {
	return f.onOutbox(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `delete from ringside.outbox
where id in (select id from ringside.outbox where id = any($1) for update skip locked)`, ids)
		return err
	})
}

func (f *Fleet) onOutbox(ctx context.Context, name string, do work) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	if err := p.run(ctx, pgpool.Control, do); err != nil {
		return fmt.Errorf("outbox of shard %s: %w", name, err)
	}
	return nil
}

// outboxRow is what the shard says of its outbox when it is asked for its view.
type outboxRow struct {
	rows   int64
	oldest float64 // seconds
	vnodes []int32
}

// outboxSQL is the part of a question that asks for it.
const outboxSQL = `(select count(*) as n, greatest(extract(epoch from clock_timestamp() - min(at)), 0)::float8 as oldest,
array_agg(distinct vnode) as vnodes from ringside.outbox) o`

func (r *outboxRow) withheld() *shard.Withheld {
	vnodes := each.Map(r.vnodes, func(v int32) uint16 { return uint16(v) })
	return shard.Withhold(vnodes)
}
