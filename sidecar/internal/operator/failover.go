package operator

import (
	"fmt"
	"time"

	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// newTimelineAge is how long a failover is reported if no sidecar has seen it lose anything.
const newTimelineAge = 24 * time.Hour

// failoverFindings reports the standbys and the recoveries of all shards.
func (r *Reporter) failoverFindings(t *topology.Topology, now time.Time) (f findings) {
	for _, sh := range t.Shards {
		f.include(replicationFindings(sh.Name, r.Fleet.FailoverState(sh.Name), now))
	}
	if r.IDObstacle == nil || len(t.Shards) < 2 {
		return f
	}
	if err := r.IDObstacle(t.Home()); err != nil {
		f.add(admin.Problem{
			Kind: admin.ShardSequences, Subject: t.Home(), What: "shard " + t.Home() + " gives no ids",
			Detail: fmt.Sprintf("%v: %v", origin.ErrSequencesBehind, err),
			Cure: "bring back any shard that is down, and let ringside's role read all rows and use the sequences on " +
				"every shard (see docs/operate/runbook.md#ids-after-a-failover-crash-or-restore); " +
				"sidecars keep retrying",
		})
	}
	return f
}

func replicationFindings(name string, s origin.FailoverState, now time.Time) (f findings) {
	if s.Stalled {
		f.add(admin.Problem{
			Kind: admin.ShardStandby, Subject: name, What: "commits on shard " + name + " wait for a standby",
			Detail: "its synchronous standby does not confirm them, so writes hang or fail",
			Cure:   "bring the standby back, or take it out of synchronous_standby_names",
		})
	}
	if s.ChangedAt == 0 {
		return f
	}
	at := time.Unix(s.ChangedAt, 0).UTC()
	since := fmt.Sprintf("it was found on timeline %d at %s", s.Recorded, at.Format(time.RFC3339))
	const effect = "transactions across shards may lack their part there, and reference tables may differ"
	cure := "check the last writes, run `ringside move verify`, and then on shard " + name +
		`: "update ringside.wal_timeline set changed_at = null"`
	switch {
	case s.Lost:
		f.add(admin.Problem{
			Kind: admin.ShardLostWAL, Subject: name, What: "shard " + name + " has lost the end of its WAL",
			Detail: since + ", and had no synchronous standby: " + effect, Cure: cure,
		})
	case now.Sub(at) < newTimelineAge:
		f.warn(admin.Problem{
			Kind: admin.ShardNewTimeline, Subject: name, What: "shard " + name + " has failed over or was restored",
			Detail: since + "; if it has lost commits that other shards have kept, " + effect, Cure: cure,
		})
	}
	return f
}
