package origin

import (
	"time"

	"ringside/internal/pgpool"
	"ringside/internal/pollrelay"
)

// replicaLinger is how long after its last load a sidecar that does not poll the shard goes on polling a replica.
const replicaLinger = 5 * time.Second

// restsReplica reports whether the pool is a replica's whose poll is left out. The next load then goes to the primary,
// and has the polls resume. Meanwhile the sidecars that poll the shard report the replica's faults.
func (q *poller) restsReplica() bool {
	r := q.pool.standby
	if r == nil || r.relay.Role() != pollrelay.Follower {
		return false
	}
	return r.suspend(time.Now()) && q.monitor.Rest(pgpool.Signals{}, 0)
}

// suspend reports whether no load has wanted the replica for long. It then forgets how far the replica has replayed,
// since position.covers needs a recent value to tell a standby of the shard from one of a copy.
func (r *replica) suspend(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.suspended = now.Sub(r.wantedAt) >= replicaLinger
	if r.suspended {
		r.replayed = 0
	}
	return r.suspended
}

// want notes that a load could use the replica. It returns how far that is known to have replayed, or 0 if it is not
// worth trying.
func (r *replica) want(now time.Time) (replayed int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.suspended {
		r.pool.askNow()
	}
	r.wantedAt, r.suspended = now, false
	if now.Before(r.rests) {
		return 0
	}
	return r.replayed
}
