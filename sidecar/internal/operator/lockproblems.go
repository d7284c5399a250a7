package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const (
	// Clients have queued for 2 s behind a lock on a table; only a warning if they wait for its rows.
	tableBlocked admin.ProblemKind = "table_blocked"
)

// lockQueuesSQL lists the tables whose oldest waiter has waited for 2 s. The first waiter for a row holds the tuple's
// lock, which names the table. The holder is a process that the oldest waiter waits for.
const lockQueuesSQL = `with locks as materialized (select * from pg_locks), queues as (
	select t.relation, t.locktype = 'tuple' as rows, count(distinct w.pid) as waiters, min(w.waitstart) as since,
		(array_agg(w.pid order by t.granted desc, w.waitstart))[1] as first
	from locks w join locks t on t.pid = w.pid and (t.locktype = 'tuple' or t.locktype = 'relation' and not t.granted)
	where not w.granted and t.database = (select datid from pg_stat_activity where pid = pg_backend_pid())
	group by 1, 2 having min(w.waitstart) < clock_timestamp() - interval '2 seconds'
)
select convert_to(coalesce(json_agg(json_build_object('table', array_to_string(object_names, '.'), 'rows', rows,
	'waiters', waiters, 'seconds', extract(epoch from clock_timestamp() - since)::int, 'since', since,
	'holder', (pg_blocking_pids(first))[1]) order by since), '[]')::text, 'UTF8')
from queues, pg_identify_object_as_address('pg_class'::regclass, relation, 0) where object_names[1] <> 'ringside'`

// lockQueue is an element of the result of lockQueuesSQL.
type lockQueue struct {
	Table                    string
	Rows                     bool
	Waiters, Seconds, Holder int
	Since                    time.Time // by the shard's clock
}

// follows reports whether another shard has an older queue for the same table.
func (q lockQueue) follows(others []lockQueue) bool {
	return slices.ContainsFunc(others, func(o lockQueue) bool {
		return o.Table == q.Table && !o.Rows && o.Since.Before(q.Since)
	})
}

// inspectLocks reports the tables that clients queue behind.
func (o *Overseer) inspectLocks() (f findings) {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	shards := o.reporter.Topology.Current().Shards
	queues := make([][]lockQueue, len(shards))
	each.Parallel(shards, func(i int, shard topology.Shard) {
		// Other findings tell of a shard that does not answer, or that withholds these functions.
		if encoded, err := o.reporter.Fleet.ReadCatalogs(ctx, shard.Name, lockQueuesSQL); err == nil {
			_ = json.Unmarshal(encoded, &queues[i]) // the server has encoded it
		}
	})
	for i, shard := range shards {
		for _, q := range queues[i] {
			if q.Rows {
				f.warn(q.problem(shard.Name, "rows of "+q.Table))
				continue
			}
			problem := q.problem(shard.Name, "table "+q.Table)
			// A migration locks shard by shard, so the older queue has the cause.
			if other := slices.IndexFunc(queues, q.follows); other >= 0 {
				problem.Detail += ", which may itself wait on " + shards[other].Name
				problem.Cure = fmt.Sprintf("clear the older queue on %s first", shards[other].Name)
			}
			f.add(problem)
		}
	}
	return f
}

func (q lockQueue) problem(shard, locked string) admin.Problem {
	holder := "a prepared transaction"
	cure := "find it in pg_prepared_xacts on that shard; if its name begins with `ringside:`, follow " +
		"docs/operate/runbook.md#a-prepared-transaction-is-stuck; otherwise let its owner commit it or roll it back"
	if q.Holder != 0 {
		holder = fmt.Sprint("process ", q.Holder)
		cure = fmt.Sprintf("let its transaction end, or run `select pg_terminate_backend(%d)` on that shard", q.Holder)
	}
	return admin.Problem{
		Kind: tableBlocked, Subject: shard, What: fmt.Sprintf("clients queue for %s on shard %s", locked, shard),
		Detail: fmt.Sprintf("%d waiting, for up to %v, behind %s", q.Waiters, time.Duration(q.Seconds)*time.Second, holder),
		Cure:   cure,
	}
}
