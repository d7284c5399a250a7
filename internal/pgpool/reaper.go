package pgpool

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/wait"
)

// This file ends the transactions of a sidecar that is frozen, or cut off from the server. A server's own timers cannot
// do that: none runs during COPY or in the middle of a pipeline, a client may turn them off, and transactions that
// queue for one row would time out one after the other.
//
// All sessions of a sidecar are marked as its own. A sidecar that keeps client sessions probes at least once a second,
// so it is frozen if the server has not heard from its pool for much longer. Only a few sidecars look (Fleet.Reaper).

const (
	// LockOwner is the class of the shared advisory lock that marks a client session. Its key is the sum of the
	// sidecar's owner and the session's slot, which takes the low slotBits.
	LockOwner = 0x52530020
	// lockPoolOwner marks a pool's session. Its key is the owner.
	lockPoolOwner = 0x52530024
	slotBits      = 14

	// FrozenAfter is how long a sidecar must have given no sign of life to count as frozen.
	FrozenAfter = 6 * time.Second
	// suspectAfter is the part of that which the server's clock measures. The reaper watches the rest itself, since the
	// server's clock also counts a pause of the server.
	suspectAfter = FrozenAfter / 2
	reapEvery    = 800 * time.Millisecond
	// maxReapGap is the longest time between two rounds that counts. In a longer one, this sidecar or the server may
	// have been paused.
	maxReapGap = 3 * time.Second
)

// MaxReapingViewTTL is the longest view_ttl with which a sidecar's polls are less than maxReapGap apart.
const MaxReapingViewTTL = 5 * time.Second

// newOwner returns a sidecar's part of its marks. Two sidecars that draw the same are only reaped if both freeze.
func newOwner() int { return (1 + rand.IntN(1<<(31-slotBits)-1)) << slotBits }

// MayReapSQL is the condition that the present role may end the sessions of r, a row of pg_roles, and sees what they
// wait for.
const MayReapSQL = `(current_setting('is_superuser')::bool or not r.rolsuper and (pg_has_role(r.oid, 'usage')
	or pg_has_role('pg_signal_backend', 'usage') and pg_has_role('pg_read_all_stats', 'usage')))`

// markedSQL defines marked, the sessions of all sidecars.
var markedSQL = fmt.Sprintf(`with marked as (
	select classid = %[2]d as client, objid::int >> %[4]d << %[4]d as owner, pid from %[1]s and classid in (%[2]d, %[3]d)
) `, ownLocksSQL, LockOwner, lockPoolOwner, slotBits)

// suspectsSQL adds suspect, the owners that have client sessions and whose pools have all been idle for $1 seconds.
var suspectsSQL = markedSQL + `, suspect as (
	select owner, max(a.state_change) as heard from marked join pg_catalog.pg_stat_activity a using (pid)
	where not client and owner in (select owner from marked where client) group by owner
	having bool_and(a.state_change < clock_timestamp() - make_interval(secs => $1::float8)
		and (a.state <> 'active' or a.wait_event_type is not distinct from 'Client'))
) `

// reapSQL ends the client sessions of owner $2 that are in a transaction, if it is still a suspect. It returns how many
// it has ended, and how many the role may not end. It spares a commit that waits for a standby, which would otherwise
// become visible before the standby has it.
var reapSQL = suspectsSQL + `select count(case when allowed then pg_terminate_backend(pid) end),
	count(*) filter (where not allowed) from (
	select a.pid, ` + MayReapSQL + ` as allowed
	from marked join suspect using (owner) join pg_catalog.pg_stat_activity a using (pid)
		join pg_catalog.pg_roles r on r.oid = a.usesysid
	where client and owner = $2::int and a.wait_event is distinct from 'SyncRep'
		and a.pid in (select pid from pg_catalog.pg_locks where locktype = 'virtualxid')
) sessions`

// suspect is a sidecar that the server has not heard from for suspectAfter.
type suspect struct {
	Owner int
	Heard time.Time // by the server's clock
}

// reaper decides which suspects are frozen.
type reaper struct {
	at       time.Time // of the last round
	silences map[suspect]wait.Silence
}

// round looks for frozen sidecars, if that is due, and ends their transactions. It logs a failure, which must not fail
// the probe.
func (r *reaper) round(ctx context.Context, p *Pool, conn *pgx.Conn) {
	if time.Since(r.at) < reapEvery {
		return
	}
	rows, _ := conn.Query(ctx, suspectsSQL+`select owner, heard from suspect`, suspectAfter.Seconds())
	suspects, err := pgx.CollectRows(rows, pgx.RowToStructByPos[suspect]) // it returns the error of Query
	if err != nil {
		p.cfg.Log.Debug("looking for sidecars that have stopped polling", "shard", p.cfg.Name, "error", err)
	}
	confirmed := r.known(suspects)
	for _, owner := range r.observe(suspects, time.Now()) {
		p.reap(ctx, conn, owner)
	}
	ended, err := p.stranded.round(ctx, conn, confirmed)
	if ended > 0 {
		p.cfg.Log.Warn("ended the sessions of a sidecar that has vanished", "shard", p.cfg.Name, "ended", ended)
	}
	if err != nil {
		p.cfg.Log.Debug("counting the sessions of sidecars that have stopped polling", "shard", p.cfg.Name, "error", err)
	}
}

// known returns the suspects that the last round has found too. After a pause of the server, one round suspects all.
func (r *reaper) known(suspects []suspect) (again []suspect) {
	for _, s := range suspects {
		if _, ok := r.silences[suspect{s.Owner, s.Heard.UTC()}]; ok {
			again = append(again, s)
		}
	}
	return again
}

// observe takes the suspects of a round, and returns the owners that are frozen: each once in every suspectAfter.
func (r *reaper) observe(suspects []suspect, now time.Time) (frozen []int) {
	last := *r
	*r = reaper{at: now, silences: map[suspect]wait.Silence{}}
	for _, s := range suspects {
		s.Heard = s.Heard.UTC() // a map compares the location too
		silence, known := last.silences[s]
		if known {
			silence.Unanswered(wait.Probe{Due: last.at, Began: last.at, Ended: now, Timeout: maxReapGap})
		}
		if silence.Duration() >= FrozenAfter-suspectAfter {
			frozen, silence = append(frozen, s.Owner), wait.Silence{}
		}
		r.silences[s] = silence
	}
	return frozen
}

// reap ends the transactions of a frozen sidecar's SQL clients.
func (p *Pool) reap(ctx context.Context, conn *pgx.Conn, owner int) {
	var ended, forbidden int
	log := p.cfg.Log.With("shard", p.cfg.Name)
	err := conn.QueryRow(ctx, reapSQL, suspectAfter.Seconds(), owner).Scan(&ended, &forbidden)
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

// UsersSQL tells as JSON, for each of the users $1, what ringside's role cannot do for its sessions.
var UsersSQL = `select coalesce(json_agg(json_build_object(
	'superuser', r.rolsuper, 'reapable', ` + MayReapSQL + `,
	'ungranted', array(
		select a.oid::regrole::text from ` + pgcatalog.AssumedSQL("select r.oid") + ` a
		join pg_namespace n on n.nspname = 'ringside'
		where not has_schema_privilege(a.oid, n.oid, 'usage')
			and not has_schema_privilege(n.oid, 'usage with grant option') order by 1)) order by u.n), '[]')::text
from unnest($1::text[]) with ordinality u(name, n) left join pg_roles r on r.rolname = u.name`
