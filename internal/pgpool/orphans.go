package pgpool

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// This file frees the slots of a machine that has vanished while no other sidecar ran, as with a single replica. Its
// successor finds orphans: client sessions whose owner has no pool's session. A live sidecar may have none either,
// behind a transaction pooler or while sidecars take turns. So there are orphans only if the server shows as many pools
// as gossip shows sidecars. That is weaker evidence than stranded.go has, so only a sidecar that lacks slots acts on
// it, and a client keeps its advisory locks.

const (
	// orphanSilence is how long none of the owner's sessions must have begun a statement. A sidecar that is cut off has
	// closed its clients by then (package dial).
	orphanSilence = 30 * time.Second
	// orphanWatch is how long each round must have found the owner. It exceeds reconnectTime and restingProbe.
	orphanWatch = 5 * time.Second
)

// orphansSQL adds orphan, given the silence in seconds and the number of live sidecars.
var orphansSQL = markedSQL + fmt.Sprintf(`, poolless as (
	select owner from marked join pg_catalog.pg_stat_activity a using (pid) group by owner
	having bool_and(client and coalesce(a.query_start < clock_timestamp() - make_interval(secs => $1::float8), false))
		and (select count(distinct owner) from marked where not client) >= $2::int
), orphan as (
	select owner, pid from marked join poolless using (owner) join pg_catalog.pg_stat_activity a using (pid)
		join pg_catalog.pg_roles r on r.oid = a.usesysid
	where a.wait_event_type = 'Client' and %s and not exists (select from pg_catalog.pg_locks l
		where l.pid = a.pid and l.locktype = 'advisory' and (l.classid, l.objsubid) not in ((%d, 2), (%d, 2)))
) `, MayReapSQL, LockSlot, LockOwner)

// orphanReaper ends orphans once it has watched their owner for orphanWatch.
type orphanReaper struct {
	at    time.Time         // of the last round
	since map[int]time.Time // by owner, the first round that found it
}

func (r *orphanReaper) watching() bool { return len(r.since) > 0 }

// round looks for orphans, if that is due. It logs a failure, which must not fail the probe.
func (r *orphanReaper) round(ctx context.Context, p *Pool, conn *pgx.Conn) {
	if time.Since(r.at) < reapEvery {
		return
	}
	log := p.cfg.Log.With("shard", p.cfg.Name)
	silence, sidecars := orphanSilence.Seconds(), p.fleet().Sidecars
	rows, _ := conn.Query(ctx, orphansSQL+`select distinct owner from orphan`, silence, sidecars)
	owners, err := pgx.CollectRows(rows, pgx.RowTo[int]) // it returns the error of Query
	if err != nil {
		log.Debug("looking for the sessions of sidecars that have vanished", "error", err)
	}
	for _, owner := range r.observe(owners, time.Now()) {
		const end = `select pg_terminate_backend(pid) from orphan where owner = $3::int`
		tag, err := conn.Exec(ctx, orphansSQL+end, silence, sidecars, owner)
		if err != nil {
			log.Warn("ending the sessions of a sidecar that has vanished", "error", err)
			continue
		}
		log.Warn("ended the sessions of a sidecar that has vanished", "ended", tag.RowsAffected())
	}
}

// observe takes the owners that a round has found, and returns those that are due: each once in every orphanWatch.
func (r *orphanReaper) observe(owners []int, now time.Time) (due []int) {
	last := *r
	*r = orphanReaper{at: now, since: map[int]time.Time{}}
	paused := now.Sub(last.at) > maxReapGap
	for _, owner := range owners {
		switch since, known := last.since[owner]; {
		case paused || !known:
			r.since[owner] = now
		case now.Sub(since) < orphanWatch:
			r.since[owner] = since
		default:
			due = append(due, owner)
		}
	}
	return due
}
