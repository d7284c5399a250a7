package uninstall

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/shard/origin"
)

// A session that is queued for a table's lock has every later statement on that table queued behind it. So it queues
// for lockWait at most, pauses for lockPause on average, and does not queue behind a transaction that it has waited for
// in vain.
const (
	lockWait  = 100 * time.Millisecond
	lockPause = 300 * time.Millisecond
)

// holder is a transaction that has a lock on a table.
type holder struct {
	Transaction string
	Name        string // for people
}

// holdersSQL lists the holders of a table $1 and its children or, for 0, of ringside's own tables. It leaves out
// autovacuum, which gives way.
const holdersSQL = `with recursive tree (oid) as (
	select oid from pg_class
	where oid = $1::bigint::oid or $1::bigint = 0 and relnamespace = to_regnamespace('ringside')
	union select inhrelid from pg_inherits join tree on inhparent = tree.oid)
select distinct l.virtualtransaction, coalesce('process ' || l.pid, 'a prepared transaction') from pg_locks l
where l.database = (select oid from pg_database where datname = current_database())
	and l.relation in (select oid from tree) and l.granted and l.mode <> 'SIReadLock'
	and l.pid is distinct from pg_backend_pid()
	and not (l.mode = 'ShareUpdateExclusiveLock' and l.pid in (select pid from pg_stat_activity where usesysid is null))
order by 2`

func (db *database) holders(ctx context.Context, on object) (list []holder, err error) {
	err = db.read(ctx, func(tx pgx.Tx) error {
		list, err = collect[holder](ctx, tx, holdersSQL, on.TableOID)
		return err
	})
	return list, err
}

// step returns the step that runs sql in one transaction, with the exclusive lock of the table that on is on, if any.
func (db *database) step(what string, on object, sql string) Step {
	return Step{what, func(ctx context.Context) error {
		var before []holder
		for start := time.Now(); ; {
			now, err := db.holders(ctx, on)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(now, func(h holder) bool { return slices.Contains(before, h) }) {
				if err := db.attempt(ctx, on.Table, sql); !timedOut(err) || ctx.Err() != nil {
					return err
				}
			}
			if time.Since(start) > patience {
				return inUse(now)
			}
			before = now
			if err := wait.Sleep(ctx, lockPause/2+rand.N(lockPause)); err != nil {
				return err
			}
		}
	}}
}

// attempt is one message, so that the lock is never held while the server waits for this process.
func (db *database) attempt(ctx context.Context, table, sql string) error {
	script := `begin; `
	if table != "" {
		// Autovacuum gives way only to a session that has waited for deadlock_timeout, and the first mode holds up no
		// read or write. For the second, lock_timeout would count anew with each partition.
		script += fmt.Sprintf(`select pg_catalog.set_config('lock_timeout', (setting::int + 500)::text, true)
from pg_catalog.pg_settings where name = 'deadlock_timeout'; lock table %[1]s in share update exclusive mode;
set local statement_timeout = %d; lock table %[1]s in access exclusive mode; `, table, lockWait.Milliseconds())
	}
	script += fmt.Sprintf(`set local statement_timeout = %d; set local lock_timeout = %d; %s; commit`,
		patience.Milliseconds(), lockWait.Milliseconds(), sql)
	_, err := db.conn.Exec(ctx, script)
	if err != nil {
		_, _ = db.conn.Exec(ctx, `rollback`) // if the session is lost, its next statement says so
	}
	return err
}

// concurrently runs a statement that holds up no read or write, and waits for the transactions that use a table.
func (db *database) concurrently(ctx context.Context, on object, sql string) error {
	_, err := db.conn.Exec(ctx, sql)
	if !timedOut(err) || ctx.Err() != nil {
		return err
	}
	holders, err := db.holders(ctx, on)
	if err != nil {
		return err
	}
	return inUse(holders)
}

func timedOut(err error) bool {
	return slices.Contains([]string{codeLockNotAvailable, codeCancelled, codeDeadlock}, pgcatalog.SQLState(err))
}

func inUse(holders []holder) error {
	if len(holders) == 0 {
		return fmt.Errorf("it was in use for %v", patience)
	}
	names := each.Map(holders, func(h holder) string { return h.Name })
	return fmt.Errorf("it was in use for %v, by %s: end that transaction, or let it finish", patience, some(names))
}

// lockDatabases takes the lock without which a starting sidecar installs nothing, until the sessions end. Behind a
// transaction pooler the lock would outlive this process, so only the look for sidecars guards such a database.
func (s *survey) lockDatabases(ctx context.Context) {
	for _, db := range s.databases {
		if pgpool.Shared(db.conn) || !db.asShard.ours() && !db.asCatalog.ours() {
			continue
		}
		var got bool
		err := db.conn.QueryRow(ctx, `select pg_catalog.pg_try_advisory_lock($1::int, 0)`, origin.LockSchema).Scan(&got)
		if err != nil {
			s.plan.refuse("%v cannot be read (%v): run the command again", db, err)
		} else if !got {
			s.plan.refuse("%v: a sidecar is starting, or another uninstall is at work: let it end, and run the "+
				"command again", db)
		}
	}
}
