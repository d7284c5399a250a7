package pgpool

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
)

// This file ends the transactions of a sidecar that is frozen, or cut off from the server. A server's own timers cannot
// do that: none runs during COPY or in the middle of a pipeline, a client may turn them off, and transactions that
// queue for one row would time out one after the other.

const (
	// LockOwner is the class of the shared advisory lock that marks a client session. Its key is the owner in the claim
	// of the session's sidecar.
	LockOwner = 0x52530020

	// FrozenAfter is how long a sidecar must have given no sign of life, such as a new claim, to count as frozen.
	FrozenAfter = 6 * time.Second
	// maxCensusGap is the longest time between two censuses that counts toward that. In a longer one, this sidecar or
	// the server may have been paused.
	maxCensusGap = 3 * time.Second
)

// MaxReapingViewTTL is the longest view_ttl with which a sidecar's polls are less than maxCensusGap apart.
const MaxReapingViewTTL = 5 * time.Second

// MayReapSQL is the condition that the present role may end the sessions of r, a row of pg_roles, and sees what they
// wait for.
const MayReapSQL = `(current_setting('is_superuser')::bool or not r.rolsuper and (pg_has_role(r.oid, 'usage')
	or pg_has_role('pg_signal_backend', 'usage') and pg_has_role('pg_read_all_stats', 'usage')))`

// reapSQL ends the sessions of owner $1 that are in a transaction, unless a session with its claim $2 is at work or has
// been in the last $3 seconds. It returns how many it has ended, and how many the role may not end. It spares a commit
// that waits for a standby, which would otherwise become visible before the standby has it.
var reapSQL = fmt.Sprintf(`with held as (select classid::int, objid::int, pid from %s)
select count(case when allowed then pg_terminate_backend(pid) end), count(*) filter (where not allowed) from (
	select a.pid, %s as allowed
	from held h join pg_catalog.pg_stat_activity a using (pid) join pg_catalog.pg_roles r on r.oid = a.usesysid
	where (h.classid, h.objid) = (%d, $1::int) and a.wait_event is distinct from 'SyncRep'
		and a.pid in (select pid from pg_catalog.pg_locks where locktype = 'virtualxid')
) sessions
where not exists (
	select from held h join pg_catalog.pg_stat_activity a using (pid)
	where (h.classid, h.objid) = (%d, $2::int) and (a.state = 'active' and a.wait_event_type is distinct from 'Client'
		or a.state_change > clock_timestamp() - make_interval(secs => $3::float8)))`,
	ownLocksSQL, MayReapSQL, LockOwner, LockClaim)

// reaper finds frozen sidecars in successive censuses. A sidecar that runs changes the age in its claim with each
// probe. One without a claim never counts as frozen, since it may only be waiting for a slot.
type reaper struct {
	at       time.Time // of the last census
	claims   map[claim]bool
	silences map[int]wait.Silence // by owner
}

// observe takes the claims of a census, and returns the owners that are frozen: each once in every FrozenAfter.
func (r *reaper) observe(claims []claim, now time.Time) (frozen []int) {
	last := *r
	*r = reaper{at: now, claims: map[claim]bool{}, silences: map[int]wait.Silence{}}
	changed := map[int]bool{}
	for _, c := range claims {
		if c.owner != 0 { // a session that the Monitor has left keeps an old claim, so an owner may have several
			r.claims[c], changed[c.owner] = true, changed[c.owner] || !last.claims[c]
		}
	}
	for owner, runs := range changed {
		if runs {
			continue
		}
		silence := last.silences[owner]
		silence.Unanswered(wait.Probe{Due: last.at, Began: last.at, Ended: now, Timeout: maxCensusGap})
		if silence.Duration() < FrozenAfter {
			r.silences[owner] = silence
		} else {
			frozen = append(frozen, owner)
		}
	}
	return frozen
}

// reap ends the transactions of a frozen sidecar's SQL clients. It logs a failure, which must not fail the census.
func (p *Pool) reap(ctx context.Context, conn *pgx.Conn, owner int) {
	var ended, forbidden int
	log := p.cfg.Log.With("shard", p.cfg.Name)
	err := conn.QueryRow(ctx, reapSQL, owner, claimKey(fieldOwner, owner), (FrozenAfter/2).Seconds()).
		Scan(&ended, &forbidden)
	switch {
	case err != nil:
		log.Warn("ending the transactions of a sidecar that has stopped polling", "error", err)
	case forbidden > 0:
		log.Warn("a sidecar has stopped polling, and its transactions keep their locks: "+
			"grant the roles of postgres.users to the role of the shard's dsn", "ended", ended, "left", forbidden)
	case ended > 0:
		log.Warn("ended the transactions of a sidecar that has stopped polling", "ended", ended)
	}
}
