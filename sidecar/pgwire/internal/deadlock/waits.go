package deadlock

import (
	"encoding/json"
	"fmt"
	"time"

	"ringside/internal/pgpool"
	"ringside/shard/origin"
)

// waitsSQL lists the lock waits of a shard's database. Any role sees them. It leaves out the waits for prepared
// transactions and at the barrier, which end by themselves.
const waitsSQL = `with locks as materialized (select * from pg_locks), sessions as materialized (
	select pid, min(virtualtransaction) as transaction, coalesce(min(objid::int) filter (
		where granted and locktype = 'advisory' and classid = %d and objsubid = 2), -pid) as id
	from locks where pid in (select pid from pg_stat_activity where datname = current_database()) group by pid
)
select convert_to(coalesce(json_agg(json_build_object('waiter', waiter.id, 'blocker', blocker.id,
	'instance', concat_ws(' ', extract(epoch from l.waitstart), blocker.transaction),
	'seconds', extract(epoch from clock_timestamp() - l.waitstart), 'mode', l.mode,
	'table', (select o.identity from pg_identify_object('pg_class'::regclass, l.relation, 0) o
		where l.locktype = 'relation' and o.type = 'table'))), '[]')::text, 'UTF8')
from locks l join sessions waiter using (pid)
cross join lateral (%s) b(pid) join sessions blocker on blocker.pid = b.pid
where not l.granted and l.waitstart is not null and not (l.locktype = 'advisory' and l.classid = %d)`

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

// waitRow is an element of the result of waitsSQL.
type waitRow struct {
	Waiter, Blocker       int
	Instance, Mode, Table string
	Seconds               float64
}

func parseWaits(shard string, encoded []byte, assumed bool) ([]Wait, error) {
	var rows []waitRow
	if err := json.Unmarshal(encoded, &rows); err != nil {
		return nil, err
	}
	waits := make([]Wait, len(rows))
	for i, row := range rows {
		waits[i].Edge = Edge{Session{shard, row.Waiter}, Session{shard, row.Blocker}, row.Instance}
		waits[i].Assumed = assumed
		waits[i].Age = time.Duration(row.Seconds * float64(time.Second))
		if mode := lockModes[row.Mode]; mode != "" && row.Table != "" {
			waits[i].Lock = TableLock{Table: row.Table, Mode: mode}
		}
	}
	return waits, nil
}
