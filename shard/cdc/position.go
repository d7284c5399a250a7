package cdc

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// ringside.cdc.lsn is the position up to which the log has been handed out. A reader stores it before it confirms it to
// the slot. So a slot that begins later has been moved by somebody else, as by pg_replication_slot_advance, and the
// changes in between are lost.

// storesFirstMark is in ringside.cdc.keyspaces if the last reader kept that order. A released build replaces the list,
// and confirms first. Its slot is usually ahead of the stored position, which must not cost an upgrade the cache.
const storesFirstMark = "position: stored first"

// storePositionSQL is the assignment of the position $1.
const storePositionSQL = `lsn = greatest(lsn, $1::text::pg_lsn)`

// storePosition records that the log has been handed out up to acked.
func (s *site) storePosition(ctx context.Context, acked LSN) error {
	return s.exec(ctx, countedSQL+`update ringside.cdc set `+storePositionSQL, acked.String())
}

// storedPosition returns where to read on, or 0 to leave that to the slot. The server saves a slot's position only now
// and then, also at a clean stop. From there, the last changes before a restart would invalidate their rows once more.
// end is where the log ends: a position beyond it is of another log.
func (s *site) storedPosition(ctx context.Context, end LSN) (LSN, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	var text string
	err := s.conn.QueryRow(ctx, `select coalesce(min(lsn::text), '0/0') from ringside.cdc
where slot = $1 and $2 = any(keyspaces) and lsn <= $3::text::pg_lsn`, s.slot, storesFirstMark, end.String()).Scan(&text)
	if err != nil {
		return 0, err
	}
	return parseLSN(text)
}

// resetPosition records where a new slot begins. On another server that may be before the stored position.
func (s *site) resetPosition(ctx context.Context) error {
	return s.exec(ctx, `update ringside.cdc
set lsn = (select confirmed_flush_lsn from pg_catalog.pg_replication_slots where slot_name = $1)`, s.slot)
}

// gap describes the part of the log that the slot has skipped. It is empty if none is known.
func (s *site) gap(ctx context.Context) (string, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	var stored, confirmed string
	err := s.conn.QueryRow(ctx, `select c.lsn::text, r.confirmed_flush_lsn::text
from ringside.cdc c, pg_catalog.pg_replication_slots r
where r.slot_name = $1 and r.confirmed_flush_lsn > c.lsn and $2 = any(c.keyspaces)`, s.slot, storesFirstMark).
		Scan(&stored, &confirmed)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("the replication slot was advanced to %s, but is known to have been read only up to %s",
		confirmed, stored), nil
}

// storePosition lets the slot be confirmed up to all that the session has handed out.
func (s *session) storePosition(ctx context.Context) error {
	acked := LSN(s.acked.Load())
	if acked <= s.stored {
		return nil
	}
	if err := s.site.storePosition(ctx, acked); err != nil {
		return err
	}
	s.stored = acked
	return nil
}
