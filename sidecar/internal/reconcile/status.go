package reconcile

import (
	"errors"
	"net"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file turns one sidecar's probes of a cache server into a Status. It is pure. tally.go counts the votes of all
// sidecars.

const (
	// ProbeInterval is the time from one probe of a server to the next.
	ProbeInterval = 200 * time.Millisecond
	// A server that has failed for slowAfter is probed less often.
	slowAfter         = 5 * time.Second
	slowProbeInterval = time.Second
	// A sidecar votes against a server after voteFailures consecutive failures, or after minFailures if the server has
	// not been healthy for record.downAfter.
	voteFailures = 3
	minFailures  = 2
	// scriptSilence is how long a silent server is still presumed alive. Redis does not reply during the first 5 s of a
	// script (busy-reply-threshold), and only then says BUSY. From outside, that looks like a machine that hangs.
	scriptSilence = 7 * time.Second
	// refusalGrace is how long a server may refuse writes before this sidecar votes to take the copies of rows off it.
	refusalGrace = 5 * time.Second
	// bypassGrace is how long a server that may be alive has to fail before rows do without it. Its return costs all
	// its copies, which is too much for a short stall.
	bypassGrace = 5 * time.Second
	// rejectionTTL is how long a rejection stands before admission is tried again, if nothing else changes.
	rejectionTTL = 10 * time.Second
)

// probe is one health check of a cache server, and its result.
type probe struct {
	due, began, ended time.Time
	stalled           time.Duration // see wait.Probe
	health            cache.Health
	err               error

	server      topology.Cache // as the topology had it when the probe began
	roleChanges int            // record.roleChanges when the probe began
	facts       cache.Facts
	hasFacts    bool // facts is valid

	brief    bool     // see cacheprobe.Options
	byPoller bool     // this sidecar is one of the pollers
	keys     []string // of the Reader
	values   []string // of keys; nil if they were not read
	trusted  bool     // see cacheprobe.Options
}

// foundRefusingNewcomer reports whether the probe reached a process that the topology does not name, and that is out of
// memory or is a new primary without replicas. That must not count as a fault: a failing process is not admitted, and
// only after admission can clients read its keys, or free memory on it.
func (p probe) foundRefusingNewcomer() bool {
	refuses := p.health.Refuses
	return p.health.RunID != p.server.RunID && (refuses == "OOM" || refuses == "NOREPLICAS" && p.server.RunID != "")
}

// rejection records why this sidecar has not admitted a process.
type rejection struct {
	runID, reason string
	at            time.Time
	marker        string // the server's marker at the time; if it changes, admission is tried again
}

// record is the state that this sidecar's probes of one server have built up. Health.mu guards it.
type record struct {
	downAfter    time.Duration // how long the server may be silent
	runID        string        // of the process that answered last
	failures     int           // consecutive
	lastHealthy  time.Time     // the end of the last successful probe; before the first one, when probing began
	unhealthy    wait.Silence  // for how long probes have failed, also by an error reply
	healthySince time.Time     // the start of the run of successful probes of one process; zero after a failure
	fault        string        // why the last probe failed
	against      bool          // this sidecar votes against the server
	tookDown     bool          // this sidecar has taken the server down, and has not seen it recover since

	lastHeard time.Time    // when the server last replied, even with an error; only shown, never judged by
	silence   wait.Silence // for how long probes have had no reply
	alive     bool         // the server replies or may be running a script, even if its probes fail
	usable    bool         // the last probe reached a master that ringside may use, even if it refuses writes for now
	busy      bool         // the last probe failed only because of a script, loading, or paused writes
	ownFault  bool         // the last probe failed on this sidecar's side; see isOwnFault
	replied   bool         // see Condition.Replies
	refuses   string       // see Condition.Refuses
	evictions evictions
	outages   outages
	facts     cache.Facts
	objection string // why the process must not be used: it is unfit, or belongs to another cluster
	rejection rejection
	retriedAt time.Time           // see Prober.Retry
	redial    bool                // see Health.OnIncarnation
	kept      topology.KeepReason // observed on a process that the topology named
	sentinels SentinelReport
	// deposedGen is the generation whose primary the Sentinels have replaced; 0 if none.
	deposedGen uint64
	alarmedAt  time.Time // the end of the last probe that was alarming
	alert      bool      // this sidecar asks the others for full probes

	// The state of the server's data; see trust.go.
	baseline    baseline
	replicated  bool   // the server is known to have had replicas
	replacedGen uint64 // the generation whose entries may have been replaced; 0 if none
	roleChanges int    // how often the server's role may have changed
	unguarded   bool   // the server has refused the role guard
}

// update applies the result of a probe. rows says whether the cluster has shards.
func (r *record) update(p probe, rows bool) {
	r.outages.note(&p.server, p.ended)
	if outOfDescriptors(p.err) {
		// The server was not asked, so the time until now is not its silence. Nor does it count towards its return.
		if r.healthySince = (time.Time{}); !r.against {
			r.lastHealthy, r.lastHeard = p.ended, p.ended
			r.unhealthy.Reset(p.ended)
			r.silence.Reset(p.ended)
		}
		return
	}
	fault := faultOf(p.health, p.err, rows && !p.foundRefusingNewcomer())
	timing := wait.Probe{Due: p.due, Began: p.began, Ended: p.ended, Timeout: r.probeTimeout(), Stalled: p.stalled}
	if p.isAlarming(r.facts) {
		r.alarmedAt = p.ended
	}
	r.alert = p.byPoller && p.ended.Sub(r.alarmedAt) < fullHold
	r.updateLiveness(p, timing)
	r.unhealthy.Unanswered(timing)
	switch {
	case fault == "":
		if r.healthySince.IsZero() || r.runID != p.health.RunID {
			r.healthySince = p.ended
		}
		r.runID, r.failures, r.lastHealthy, r.fault, r.against = p.health.RunID, 0, p.ended, "", false
		r.unhealthy.Reset(p.ended)
		r.tookDown = false
	case !timing.Punctual():
		// This machine was late, so the failure must not lead to a vote. Nor may it count towards the server's return.
		r.healthySince = time.Time{}
	default:
		r.failures++
		r.healthySince, r.fault = time.Time{}, fault
		failing := r.failures >= voteFailures || r.failures >= minFailures && r.unhealthy.Duration() >= r.downAfter
		// A server that is out of memory usually recovers in a moment, and rows can still be written meanwhile.
		r.against = r.against || failing && (!r.usable || r.unhealthy.Duration() >= refusalGrace)
	}
}

// updateLiveness applies what a probe shows apart from success or failure: which process answers, and its facts.
func (r *record) updateLiveness(p probe, timing wait.Probe) {
	if r.lastHeard.IsZero() {
		r.lastHeard = r.lastHealthy
	}
	replica := p.health.Refuses == "READONLY"
	r.usable = p.err == nil && !replica
	r.replied = p.err == nil || cache.Answered(p.err)
	r.ownFault = isOwnFault(p.err)
	switch {
	case r.replied:
		r.lastHeard = p.ended
		r.silence.Reset(p.ended)
	case r.ownFault: // the server was not asked
		r.silence.Reset(p.ended)
	default:
		r.silence.Unanswered(timing)
	}
	if r.usable && p.health.RunID != r.runID {
		r.runID, r.healthySince, r.lastHealthy, r.against = p.health.RunID, time.Time{}, p.began, false
		r.unhealthy.Reset(p.began)
		r.tookDown = false
	}
	r.busy, r.refuses = cache.Occupied(p.err), p.health.Refuses
	r.alive = !replica && !isGone(p.err) && r.silence.Duration() < max(r.downAfter, scriptSilence)
	if !p.hasFacts {
		return
	}
	r.evictions.note(p.facts.Usage.Evicted, p.ended)
	if r.facts = p.facts; r.kept == "" && p.facts.RunID == p.server.RunID {
		r.kept = handover.KeepReasonOf(p.facts)
	}
}

// isGone reports whether a probe failed because nothing is listening, rather than by a timeout or an error reply.
func isGone(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return err != nil && !cache.Answered(err) && !isOwnFault(err) && !(ok && timeout.Timeout())
}

// objectionTo returns why a process must not be used at all, or "" if it may be. c is the server's entry in t.
func objectionTo(t *topology.Topology, c *topology.Cache, f cache.Facts) string {
	if f.Unfit != "" {
		return f.Unfit
	}
	if f.RunID != c.RunID {
		return "" // handover.Carrier.Admit decides whether a new process may be used
	}
	m, err := topology.ParseMarker(f.Marker)
	// In format 1, the marker's id may come from an upgrade that has not reached this sidecar yet.
	if err == nil && m.Cluster != "" && m.Cluster != t.ID() && (t.ID() != "" || m.Epoch <= t.Epoch) {
		err = handover.Foreign(t.Identity(), c.Name, m, nil)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// probeTimeout bounds one probe, including the dial, so that minFailures unanswered probes add up to downAfter.
func (r *record) probeTimeout() time.Duration { return r.downAfter / minFailures }

// faultOf returns what is wrong with a server, or "" if nothing is. A server that refuses writes blocks writes of rows,
// because their entries on it cannot be invalidated. In a cluster without rows, the only refusal that is a fault is a
// replica's: a full server refuses the application's writes as plain Redis would, which is better than losing its keys.
func faultOf(h cache.Health, err error, rows bool) string {
	switch {
	case err != nil:
		return err.Error()
	case h.Refuses == "READONLY":
		return "it is a replica"
	case h.Refuses != "" && rows:
		return "it refuses writes (" + h.Refuses + ")"
	}
	return ""
}

// interval returns the time from the start of the last probe to the start of the next.
func (r *record) interval(now time.Time) time.Duration {
	if r.failures > 0 && now.Sub(r.lastHealthy) >= slowAfter {
		return slowProbeInterval
	}
	return ProbeInterval
}

// Status is the state of a cache server at one moment, according to this sidecar's probes.
type Status struct {
	HealthyFor  time.Duration       // how long the server has been healthy; 0 if it is not
	RunID       string              // of the process that answered last
	ReplID      string              // that process's master_replid
	Usable      bool                // the last probe reached a master that ringside may use, even if it refuses writes
	Fault       string              // why the server is not healthy
	Objected    bool                // Fault is an objection: the process is unfit, or belongs to another cluster
	Rejection   string              // why the process was not admitted
	Lacks       string              // what the server lacks that ringside needs
	Kept        topology.KeepReason // why its plain keys are to be kept
	ReplacedGen uint64              // the generation whose entries may have been replaced; 0 if none
	Outages     int                 // how often the others have lately taken over its share

	against  bool   // this sidecar votes against the server
	alive    bool   // see record.alive
	busy     bool   // see record.busy
	ownFault bool   // see record.ownFault
	lasting  bool   // it has failed for bypassGrace; a full server does not count, since it still deletes copies
	tookDown bool   // see record.tookDown
	retry    bool   // it is time to try the rejected process again
	alert    bool   // see record.alert
	marker   string // as last read from the server

	replica    bool // the last probe reached a replica
	replicated bool // the process has replicas, or has had some lately
	readOnly   bool // it is a primary that refuses even ringside's own small writes

	deposedGen uint64 // see record.deposedGen
}

func (r *record) status(now time.Time) Status {
	s := Status{
		against: r.against, RunID: r.runID, Fault: r.fault, alive: r.alive, Usable: r.usable, Kept: r.kept,
		marker: r.facts.Marker, Lacks: r.facts.Lacks(), ReplID: r.facts.ReplID, ReplacedGen: r.replacedGen,
		busy: r.busy, tookDown: r.tookDown, replica: r.refuses == "READONLY", replicated: r.facts.Replicated,
		readOnly: r.refuses == "NOREPLICAS" || r.refuses == "MISCONF", ownFault: r.ownFault, deposedGen: r.deposedGen,
		lasting: r.against && r.unhealthy.Duration() >= bypassGrace && r.refuses != "OOM", Outages: r.outages.count,
		alert: r.alert,
	}
	if !r.healthySince.IsZero() {
		s.HealthyFor = max(1, now.Sub(r.healthySince))
	}
	switch {
	case !r.usable:
	case r.objection != "":
		s.HealthyFor, s.Usable, s.Objected, s.Fault = 0, false, true, r.objection
	case r.rejection.reason != "" && r.rejection.runID == r.runID:
		s.HealthyFor, s.Fault, s.Rejection = 0, r.rejection.reason, r.rejection.reason
		s.retry = now.Sub(r.rejection.at) >= rejectionTTL || r.rejection.marker != r.facts.Marker
	}
	return s
}

// Serves reports whether c answers: either as the usable process that the topology names, or with a reply that it is
// busy, which does not identify the process.
func (s Status) Serves(c *topology.Cache) bool {
	return s.Usable && s.RunID == c.RunID || s.busy
}

// displaced reports whether c's address leads to a process that the topology does not name and that will not be
// admitted.
func (s Status) displaced(t *topology.Topology, c *topology.Cache) bool {
	return s.RunID != c.RunID && (s.Rejection != "" || s.Objected || s.HealthyFor > 0 && Aliased(t, c, s.RunID))
}

// gone reports whether the process that the topology names for c is dead, as far as this sidecar can tell.
func (s Status) gone(t *topology.Topology, c *topology.Cache) bool {
	return s.against && !s.alive || s.displaced(t, c) ||
		s.HealthyFor > 0 && c.RunID != "" && s.RunID != c.RunID && c.State == topology.Draining && !t.InUse(c)
}

// Keeps reports whether c keeps its plain keys, according to t or to what this sidecar has observed since.
func (s Status) Keeps(t *topology.Topology, c *topology.Cache) bool {
	return t.KeepsPlainKeys(c) || c.PlainKeys == "" && s.Kept != ""
}
