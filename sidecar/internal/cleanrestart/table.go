package cleanrestart

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"ringside/shard/origin"
)

const (
	writableSQL = `select coalesce(has_table_privilege(to_regclass('ringside.incarnation'), 'update'), false)`

	// presentTokenSQL has a row if the cache may be used for the present incarnation.
	presentTokenSQL = `select token::text from ringside.incarnation
where id = ringside.incarnation_id() and valid_from is not null`

	// claimSQL is origin's claim of the flush, for a row that an earlier start of the same files has completed. A dump
	// or a copy of the database has the row in another file, which is the second part of the id.
	claimSQL = `update ringside.incarnation i
set id = ringside.incarnation_id(), token = default, valid_from = null, claimed_at = default
from ringside.incarnation former
where i.token = former.token and former.valid_from is not null and former.id <> ringside.incarnation_id()
	and split_part(former.id, ' ', 2) = split_part(ringside.incarnation_id(), ' ', 2)
returning former.token::text, i.token::text`

	claimedSQL = ` where token::text = $1 and id = ringside.incarnation_id() and valid_from is null`

	// renewSQL keeps the other sidecars from flushing, and returns a readerState.
	renewSQL = `update ringside.incarnation set claimed_at = default from ringside.cdc c` + claimedSQL + `
returning exists (select from pg_catalog.pg_replication_slots s where s.slot_name = c.slot and s.wal_status <> 'lost'),
	c.flush_due <> '{}', c.flush_seq, coalesce(c.beat between pg_postmaster_start_time() and clock_timestamp(), false)`

	recordSQL = `update ringside.incarnation set valid_from = $2` + claimedSQL
)

// table is ringside.incarnation on one shard.
type table struct {
	fleet *origin.Fleet
	shard string
}

// readerState tells how far a shard's WAL reader is.
type readerState struct {
	hasSlot   bool
	owesFlush bool  // it may have missed changes
	flushes   int64 // rises whenever it owes one
	caughtUp  bool  // it has handed out all that was written before the start
}

// presentToken returns "" if the incarnation is not flushed yet.
func (t table) presentToken(ctx context.Context) (token string, err error) {
	_, err = t.queryRow(ctx, presentTokenSQL, nil, &token)
	return token, err
}

// claim returns the tokens of the former incarnation and of the present one. They are empty unless the database was
// stopped cleanly, and no sidecar has acted since.
func (t table) claim(ctx context.Context) (former, present string, err error) {
	_, err = t.queryRow(ctx, claimSQL, nil, &former, &present)
	return former, present, err
}

// renew reports false if the incarnation has ended, or another sidecar has flushed.
func (t table) renew(ctx context.Context, token string) (r readerState, holds bool, err error) {
	holds, err = t.queryRow(ctx, renewSQL, []any{token}, &r.hasSlot, &r.owesFlush, &r.flushes, &r.caughtUp)
	return r, holds, err
}

// record sets the first epoch in which the cache is used for the incarnation.
func (t table) record(ctx context.Context, token string, epoch uint64) error {
	_, err := t.queryRow(ctx, recordSQL, []any{token, int64(epoch)})
	return err
}

// queryRow reports whether the statement has returned a row. It is not sent if the schema lacks the table, or the role
// may not write it.
func (t table) queryRow(ctx context.Context, sql string, args []any, into ...any) (found bool, err error) {
	err = t.fleet.Maintain(ctx, t.shard, timeout, func(ctx context.Context, tx pgx.Tx) error {
		var writable bool
		if err := tx.QueryRow(ctx, writableSQL).Scan(&writable); err != nil || !writable {
			return err
		}
		err := tx.QueryRow(ctx, sql, args...).Scan(into...)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		found = true
		return err
	})
	return found, err
}
