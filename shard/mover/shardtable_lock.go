package mover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard/origin"
)

// A session that is queued for a table's lock has every later writer queued behind it. So it queues for tableLockWait
// at most, pauses for tableLockPause on average, and does not queue while a transaction outlasts such a pause.
const (
	tableLockWait  = 100 * time.Millisecond
	tableLockPause = 300 * time.Millisecond
)

// lockMode is a mode of LOCK TABLE.
type lockMode string

const (
	blockWrites lockMode = "share row exclusive"
	blockAll    lockMode = "access exclusive"
)

// timeLimitsSQL finds the settings that would end a long statement. transaction_timeout exists since PostgreSQL 17.
const timeLimitsSQL = `from pg_catalog.pg_settings
where name in ('statement_timeout', 'lock_timeout', 'transaction_timeout')`

// alterTable runs do with the table's advisory lock, and without the session's time limits.
func alterTable(
	ctx context.Context, conn *pgx.Conn, table string, waiting func(string), do func(t *tableSession) error,
) error {
	t, err := findTable(ctx, conn, table)
	if err != nil {
		return err
	}
	t.waiting = waiting
	return t.alter(ctx, do)
}

// alter is alterTable for a table that has been found.
func (t *tableSession) alter(ctx context.Context, do func(t *tableSession) error) error {
	var restore string
	err := t.conn.QueryRow(ctx,
		`select pg_catalog.string_agg(pg_catalog.format('set %s = %s;', name, setting), ' ') `+timeLimitsSQL).
		Scan(&restore)
	if err == nil {
		err = t.lock(ctx)
	}
	if err == nil {
		defer t.unlock(ctx, restore)
		_, err = t.conn.Exec(ctx, `select pg_catalog.set_config(name, '0', false) `+timeLimitsSQL)
	}
	if err == nil {
		err = do(t)
	}
	if err != nil && t.waitsFor != "" && (ctx.Err() != nil || errors.Is(err, errTableInUse)) {
		return fmt.Errorf("table %s waits for %s: end that transaction or let it finish, and repeat the command: %w",
			t.name, t.waitsFor, err)
	}
	return asTableError(err)
}

// lock takes the table's advisory lock. The session of an attempt that was killed holds it until its statement ends.
// It is polled: a statement that waited for it would hold a snapshot, for which the holder's index build waits.
func (t *tableSession) lock(ctx context.Context) error {
	for {
		var got bool
		var holders []int32
		err := t.conn.QueryRow(ctx, `select pg_catalog.pg_try_advisory_lock($1::int, $2::oid::int), array(
	select l.pid from pg_catalog.pg_locks l where l.locktype = 'advisory' and l.granted and l.database = `+databaseSQL+`
		and (l.classid, l.objid, l.objsubid) = ($1::int::oid, $2::oid, 2))`, origin.LockTable, t.oid).
			Scan(&got, &holders)
		if err != nil {
			return err
		}
		if got {
			t.report("")
			return nil
		}
		t.report(processNames(holders))
		if err := wait.Sleep(ctx, tableLockPause); err != nil {
			return err
		}
	}
}

// unlock gives the advisory lock up and runs restore. If that fails it closes the session, which does as much.
func (t *tableSession) unlock(ctx context.Context, restore string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	sql := fmt.Sprintf(`%s select pg_catalog.pg_advisory_unlock(%d, %d::oid::int)`, restore, origin.LockTable, t.oid)
	if _, err := t.conn.Exec(ctx, sql); err != nil {
		hangUp(ctx, t.conn)
	}
}

func (t *tableSession) report(what string) {
	if what != t.waitsFor && t.waiting != nil {
		t.waiting(what)
	}
	t.waitsFor = what
}

// holder is a transaction whose lock on a table is in the way.
type holder struct {
	Transaction string
	PID         int32 // 0: a prepared transaction
	Autovacuum  bool
}

const (
	databaseSQL = `(select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())`
	// holdersSQL asks pg_locks, which every role may read in full. Only the server's own processes have no role.
	holdersSQL = `select distinct l.virtualtransaction, coalesce(l.pid, 0), l.mode = 'ShareUpdateExclusiveLock'
	and exists (select from pg_catalog.pg_stat_activity a where a.pid = l.pid and a.usesysid is null)
from pg_catalog.pg_locks l
where l.database = ` + databaseSQL + ` and l.relation in (select r::oid from ringside.table_tree($1::oid) r)
	and l.granted and l.mode <> 'SIReadLock' and ($2 or l.mode not in ('AccessShareLock', 'RowShareLock'))
	and l.pid is distinct from pg_catalog.pg_backend_pid()`
)

// errTableInUse: no attempt got the table's lock within the session's patience.
var errTableInUse = errors.New("it is in use")

// briefly runs sql in a transaction that has locked a table and its partitions, which it gets by short attempts.
func (t *tableSession) briefly(ctx context.Context, r relation, mode lockMode, sql string) error {
	return t.brieflyAfter(ctx, nil, r, mode, sql)
}

// holders lists the transactions whose locks on a table or its partitions conflict with a mode.
func (t *tableSession) holders(ctx context.Context, r relation, mode lockMode) ([]holder, error) {
	rows, _ := t.conn.Query(ctx, holdersSQL, r.OID, mode == blockAll) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[holder])
}

// brieflyAfter is briefly for a caller that has listed the holders a moment before.
func (t *tableSession) brieflyAfter(ctx context.Context, before []holder, r relation, mode lockMode, sql string) error {
	for start := time.Now(); ; {
		holders, err := t.holders(ctx, r, mode)
		if err != nil {
			return err
		}
		inTheWay := lasting(before, holders)
		if len(inTheWay) == 0 {
			autovacuum := slices.ContainsFunc(holders, func(h holder) bool { return h.Autovacuum })
			err := t.attempt(ctx, r, mode, autovacuum, sql)
			if err == nil {
				t.report("")
			}
			// Not granted in time, by lock_timeout or statement_timeout, or part of a deadlock.
			if c := code(err); ctx.Err() != nil || c != "55P03" && c != "57014" && c != "40P01" {
				return err
			}
			inTheWay = holders
		}
		if pids := holderPIDs(inTheWay); len(pids) > 0 {
			t.report(processNames(pids))
		}
		if t.patience > 0 && time.Since(start) > t.patience {
			return errTableInUse
		}
		before = holders
		if err := wait.Sleep(ctx, tableLockPause/2+rand.N(tableLockPause)); err != nil {
			return err
		}
	}
}

// attempt is one message, so that the lock is never held while the server waits for this process.
func (t *tableSession) attempt(ctx context.Context, r relation, mode lockMode, autovacuum bool, sql string) error {
	script := `begin isolation level read committed; `
	if autovacuum {
		// Autovacuum gives way only to a session that has waited for deadlock_timeout. This mode blocks no writer.
		script += `select pg_catalog.set_config('lock_timeout', (setting::int + 500)::text, true)
from pg_catalog.pg_settings where name = 'deadlock_timeout'; lock table ` + r.Name + ` in share update exclusive mode; `
	}
	// lock_timeout would count anew for each partition, statement_timeout does not.
	script += fmt.Sprintf(`set local statement_timeout = %[1]s; lock table %s in %s mode;
set local statement_timeout = 0; set local lock_timeout = %[1]s; %[4]s; commit`,
		milliseconds(tableLockWait), r.Name, mode, sql)
	_, err := t.conn.Exec(ctx, script)
	if err != nil && !t.conn.IsClosed() {
		if _, failed := t.conn.Exec(ctx, `rollback`); failed != nil {
			hangUp(ctx, t.conn)
			return errors.Join(failed, ctx.Err())
		}
	}
	return err
}

// lasting returns the holders of both lists that an attempt would wait for in vain. Pure.
func lasting(before, now []holder) []holder {
	return slices.DeleteFunc(slices.Clone(now), func(h holder) bool {
		return h.Autovacuum || !slices.Contains(before, h)
	})
}

func holderPIDs(holders []holder) []int32 {
	return each.Map(holders, func(h holder) int32 { return h.PID })
}

// processNames names server processes for a message; 0 stands for a prepared transaction. Pure.
func processNames(pids []int32) string {
	var names []string
	for _, pid := range slices.Compact(slices.Sorted(slices.Values(pids))) {
		if pid == 0 {
			names = append(names, "a prepared transaction")
		} else {
			names = append(names, fmt.Sprint("process ", pid))
		}
	}
	return strings.Join(names, ", ")
}

// hangUp closes a session that has nothing left to lose.
func hangUp(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}
