package deadlock

import (
	"fmt"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard/origin"
)

// waitsSQL lists the lock waits of a shard's database. Any role sees them. It leaves out the waits for prepared
// transactions and at the barrier, which end by themselves. A blocker may be in another database of the server, since
// roles and tablespaces belong to all of them.
const waitsSQL = `with locks as materialized (select * from pg_locks), sessions as materialized (
	select pid, a.datname, min(virtualtransaction) as transaction, coalesce(min(objid::int) filter (
		where granted and locktype = 'advisory' and classid = %d and objsubid = 2), -pid) as id
	from locks join (select pid, datname from pg_stat_activity where datname is not null) a using (pid) group by 1, 2
)
select convert_to(json_build_object('server', ` + pgcatalog.InstanceSQL + `, 'database', current_database(),
	'waits', json_agg(json_build_object('waiter', waiter.id, 'blocker', blocker.id,
	'elsewhere', nullif(blocker.datname, current_database()),
	'instance', concat_ws(' ', extract(epoch from l.waitstart), blocker.transaction),
	'seconds', extract(epoch from clock_timestamp() - l.waitstart), 'mode', l.mode,
	'table', (select o.identity from pg_identify_object('pg_class'::regclass, l.relation, 0) o
		where l.locktype = 'relation' and o.type = 'table'))))::text, 'UTF8')
from locks l join sessions waiter using (pid)
cross join lateral (%s) b(pid) join sessions blocker on blocker.pid = b.pid
where waiter.datname = current_database() and not l.granted and l.waitstart is not null
	and not (l.locktype = 'advisory' and l.classid = %d)`

var (
	exactWaitsSQL = fmt.Sprintf(waitsSQL, pgpool.LockOwner, "select unnest(pg_blocking_pids(l.pid))", origin.LockBarrier)
	// assumedWaitsSQL is for a server that withholds pg_blocking_pids. All that are ahead at a lock count as blockers.
	assumedWaitsSQL = fmt.Sprintf(waitsSQL, pgpool.LockOwner, `select h.pid from locks h
	where h.pid <> l.pid and (h.granted or h.waitstart < l.waitstart)
		and to_jsonb(h) @> to_jsonb(l) - '{pid,virtualtransaction,mode,granted,fastpath,waitstart}'::text[]`,
		origin.LockBarrier)
)

// lockModes has the modes of pg_locks that conflict with reads or writes, as LOCK TABLE spells them.
var lockModes = map[string]string{
	"ShareLock": "share", "ShareRowExclusiveLock": "share row exclusive", "ExclusiveLock": "exclusive",
	"AccessExclusiveLock": "access exclusive",
}

// reading is the result of waitsSQL on one shard.
type reading struct {
	place
	Waits []waitRow

	shard   string
	assumed bool // it is that of assumedWaitsSQL
}

// place identifies a database.
type place struct{ Server, Database string }

// waitRow is one wait of a reading.
type waitRow struct {
	Waiter, Blocker       int
	Elsewhere             string // the blocker's database, unless that is the waiter's
	Instance, Mode, Table string
	Seconds               float64
}

// waitsOf returns the waits of all readings, apart from those for a session in a database that no reading is of.
func waitsOf(readings []reading) (waits []Wait) {
	shards := map[place]string{}
	for _, r := range readings {
		shards[r.place] = r.shard
	}
	for _, r := range readings {
		for _, row := range r.Waits {
			blocker := Session{r.shard, row.Blocker}
			if row.Elsewhere != "" {
				blocker.Shard = shards[place{r.Server, row.Elsewhere}]
			}
			if blocker.Shard == "" {
				continue
			}
			w := Wait{
				Edge: Edge{Session{r.shard, row.Waiter}, blocker, row.Instance}, Assumed: r.assumed,
				Age: time.Duration(row.Seconds * float64(time.Second)),
			}
			if mode := lockModes[row.Mode]; mode != "" && row.Table != "" {
				w.Lock = TableLock{Table: row.Table, Mode: mode}
			}
			waits = append(waits, w)
		}
	}
	return waits
}
