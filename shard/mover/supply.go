package mover

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
	"ringside/shard/origin"
)

// Supply makes one attempt at each thing that the SQL endpoint needs of a shard, and returns an error or nil for each.
// It keeps a table's writers waiting for tableLockWait at most, and not at all behind a transaction that lasts.
func (m *Mover) Supply(ctx context.Context, shard string, needs []origin.EndpointNeed) []error {
	errs := make([]error, len(needs))
	err := onShard(ctx, shard, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		for i, need := range needs {
			errs[i] = supply(ctx, conn, need)
		}
		return nil
	})
	if err != nil {
		for i := range errs {
			errs[i] = err
		}
	}
	return errs
}

func supply(ctx context.Context, conn *pgx.Conn, need origin.EndpointNeed) error {
	if need.Table == 0 {
		_, err := conn.Exec(ctx, need.SQL)
		return err
	}
	t := &tableSession{conn: conn, oid: need.Table, name: need.TableName, patience: time.Nanosecond}
	mode := blockWrites
	if need.Exclusive {
		mode = blockAll
	}
	before, err := t.holders(ctx, t.whole(), mode)
	if err == nil && len(before) > 0 {
		err = wait.Sleep(ctx, tableLockWait) // shows which of them last
	}
	if err != nil {
		return err
	}
	err = t.brieflyAfter(ctx, before, t.whole(), mode, need.SQL)
	if err != nil && t.waitsFor != "" {
		return fmt.Errorf("%w by %s: end that transaction, or let it finish", err, t.waitsFor)
	}
	return err
}
