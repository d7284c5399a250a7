package mover

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
)

// blockerInterval is how often a concurrent build is asked what it waits for.
const blockerInterval = 500 * time.Millisecond

// index builds what is missing of the vnode index, and drops the indexes that it replaces.
func (t *tableSession) index(ctx context.Context, column string, state TableState) error {
	if err := t.dropStale(ctx, column, false); err != nil {
		return err
	}
	for indexed := state.Indexed; !indexed; { // a partition may come at any time
		if err := t.build(ctx, column, state.Partitioned); err != nil {
			return err
		}
		if err := t.conn.QueryRow(ctx, `select `+t.call("has_index", column)).Scan(&indexed); err != nil {
			return err
		}
	}
	if !state.Indexed {
		// Without statistics of the index's expression, each page of a move might read the whole table.
		if err := t.concurrently(ctx, `analyze `+t.name); err != nil {
			return err
		}
	}
	return t.dropStale(ctx, column, true)
}

// build indexes each table that holds rows, and then attaches those indexes to one of the partitioned table.
func (t *tableSession) build(ctx context.Context, column string, partitioned bool) error {
	leaves, err := t.relations(ctx, `select r::oid, r::text from `+t.call("unindexed", column)+` r`)
	if err != nil {
		return err
	}
	for _, leaf := range leaves {
		var definition string
		err := t.conn.QueryRow(ctx, `select ringside.index_definition($1::oid, $2)`, leaf.OID, column).Scan(&definition)
		if err != nil {
			return err
		}
		if err := t.concurrently(ctx, `create index concurrently `+definition); err != nil {
			return err
		}
	}
	if !partitioned {
		return nil
	}
	return t.briefly(ctx, t.whole(), blockWrites, `select `+t.call("index_parent", column))
}

// dropStale drops the invalid ones of ringside's indexes that serve no more, or the valid ones. Those go last: until
// the new index is there, one may be all that tells the guard of a renamed shard column.
func (t *tableSession) dropStale(ctx context.Context, column string, valid bool) error {
	type index struct {
		Name        string
		Partitioned bool
	}
	rows, err := t.conn.Query(ctx,
		`select i.idx::text, i.partitioned from `+t.call("stale_indexes", column)+` i where i.valid = $1`, valid)
	if err != nil {
		return err
	}
	stale, err := pgx.CollectRows(rows, pgx.RowToStructByPos[index])
	if err != nil {
		return err
	}
	for _, i := range stale {
		if err := t.dropIndex(ctx, i.Name, i.Partitioned); err != nil {
			return err
		}
	}
	return nil
}

func (t *tableSession) dropIndex(ctx context.Context, name string, partitioned bool) error {
	if partitioned { // the server cannot drop it concurrently
		return t.briefly(ctx, t.whole(), blockAll, `drop index if exists `+name)
	}
	return t.concurrently(ctx, `drop index concurrently if exists `+name)
}

// concurrently runs a statement that blocks no read or write, but may itself wait for any open transaction. If it
// takes a while, a second session finds out for which.
func (t *tableSession) concurrently(ctx context.Context, sql string) error {
	config, pid := t.conn.Config(), t.conn.PgConn().PID()
	watching, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		watchBlockers(watching, config, pid, t.report)
	}()
	_, err := t.conn.Exec(ctx, sql)
	stop()
	<-stopped
	if err == nil {
		t.report("")
	}
	return err
}

// watchBlockers reports what a process waits for, until ctx ends. It is only for messages, so it gives up on an error.
func watchBlockers(ctx context.Context, config *pgx.ConnConfig, pid uint32, report func(string)) {
	if wait.Sleep(ctx, blockerInterval) != nil {
		return
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return
	}
	defer hangUp(ctx, conn)
	for {
		var pids []int32
		if conn.QueryRow(ctx, `select pg_catalog.pg_blocking_pids($1)`, int32(pid)).Scan(&pids) != nil {
			return
		}
		report(processNames(pids))
		if wait.Sleep(ctx, blockerInterval) != nil {
			return
		}
	}
}
