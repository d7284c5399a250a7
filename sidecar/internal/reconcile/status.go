package reconcile

import (
	"errors"
	"net"
	"time"

	"ringside/cache"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file says what one sidecar's probes of a cache server come to. It is pure; health.go counts the votes of all.

const (
	// probeEvery is the time from one probe of a server to the next.
	ProbeInterval = 200 * time.Millisecond
	// A server that has failed for slowAfter is probed less often.
	slowAfter         = 5 * time.Second
	slowProbeInterval = time.Second
	// A sidecar votes against a server after so many failures in a row, or after enoughFailures when it has been silent
	// for as long as its patience is.
	voteFailures   = 3
	enoughFailures = 2
	// tardy: a probe that began or ended so much later than it should says more of this machine than of the server.
	lateProbe = 100 * time.Millisecond
	// scriptSilence is how long a silent server is not taken for dead. Redis says nothing for the first 5 s of a script
	// (busy-reply-threshold), and only then BUSY; from outside that cannot be told from a machine that hangs.
	scriptSilence = 7 * time.Second
	// refusingFor is how long a server may refuse writes before copies of rows are taken from it.
	refusingFor = 5 * time.Second
	// rejectedFor is after how long a process that was not taken in is looked at again without news.
	rejectedFor = 10 * time.Second
)

// probe is one question to a cache server and what came of it.
type probe struct {
	due, began, ended time.Time
	health            cache.Health
	err               error

	server  topology.Cache // as the topology had it when the probe began
	alarms  int            // record.alarms by then
	facts   cache.Facts
	learned bool // the facts
}

// metFullNewcomer reports whether the probe met a process that is full, and that the topology does not name. That is no
// fault yet: a failing process is not taken in, and only after that can clients or ringside make room on it.
func (p probe) metFullNewcomer() bool {
	return p.health.Refuses == "OOM" && p.health.RunID != p.server.RunID
}

// rejection says why this sidecar has not taken a process in.
type rejection struct {
	runID, reason string
	at            time.Time
	marker        string // that the server had; another one is a reason to look again
}

// record is what this sidecar's probes of one server have come to.
type record struct {
	downAfter    time.Duration // how long the server may be silent
	runID        string        // of the process met last
	failures     int           // in a row
	lastHealthy  time.Time     // when the last probe that went well ended; before the first, when probing began
	healthySince time.Time     // since when all have gone well, with the same process; zero: the last one has not
	fault        string        // why the last one has not
	against      bool          // this sidecar votes against the server

	lastHeard time.Time // when it last answered anything, errors too
	alive     bool      // although it fails: it answers, or may be running a script
	usable    bool      // the last probe met a master that ringside may use, even if it refuses writes for now
	busy      bool      // the last probe failed only because of a script, loading, or paused writes
	facts     cache.Facts
	objection string // what speaks against the process: it is unfit, or another cluster's
	rejection rejection
	retriedAt time.Time           // see prober.pardon
	redial    bool                // see prober.metElsewhere
	kept      topology.KeepReason // seen of a process that the topology named

	// Of its data; see trust.go.
	baseline    baseline
	replicated  bool
	replacedGen uint64 // the generation whose entries may have been replaced; 0: none
	alarms      int
}

// note takes in a probe. rows: there are rows in the cluster.
func (r *record) note(p probe, rows bool) {
	fault := faultOf(p.health, p.err, rows && !p.metFullNewcomer())
	r.noteLiveness(p)
	switch {
	case fault == "":
		if r.healthySince.IsZero() || r.runID != p.health.RunID {
			r.healthySince = p.ended
		}
		r.runID, r.failures, r.lastHealthy, r.fault, r.against = p.health.RunID, 0, p.ended, "", false
	case p.began.Sub(p.due) > lateProbe || p.ended.Sub(p.began) > r.probeTimeout()+lateProbe:
		// No vote may come of this; but neither may the server return by it.
		r.healthySince = time.Time{}
	default:
		r.failures++
		r.healthySince, r.fault = time.Time{}, fault
		failing := r.failures >= voteFailures || r.failures >= enoughFailures && p.ended.Sub(r.lastHealthy) >= r.downAfter
		// Most servers that are full are so for a moment, and rows can be written meanwhile.
		r.against = r.against || failing && (!r.usable || p.ended.Sub(r.lastHealthy) >= refusingFor)
	}
}

// hear takes in what a probe says beside whether it went well.
func (r *record) noteLiveness(p probe) {
	if r.lastHeard.IsZero() {
		r.lastHeard = r.lastHealthy
	}
	replica := p.health.Refuses == "READONLY"
	if r.usable = p.err == nil && !replica; p.err == nil || cache.Answered(p.err) {
		r.lastHeard = p.ended
	}
	if r.usable && p.health.RunID != r.runID {
		r.runID, r.healthySince, r.lastHealthy, r.against = p.health.RunID, time.Time{}, p.began, false
	}
	r.busy = cache.Occupied(p.err)
	r.alive = !replica && !isGone(p.err) && p.ended.Sub(r.lastHeard) < max(r.downAfter, scriptSilence)
	if !p.learned {
		return
	}
	if r.facts = p.facts; r.kept == "" && p.facts.RunID == p.server.RunID {
		r.kept = handover.KeepReasonOf(p.facts)
	}
}

// isGone reports whether a probe failed because nothing is there, rather than by silence or by an answer.
func isGone(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return err != nil && !cache.Answered(err) && !(ok && timeout.Timeout())
}

// objectionTo says what speaks against using a process at all; empty: nothing. c is the server in t.
func objectionTo(t *topology.Topology, c *topology.Cache, f cache.Facts) string {
	if f.Unfit != "" {
		return f.Unfit
	}
	if f.RunID != c.RunID {
		return "" // whether it may be taken in is for handover.Carrier.Admit to say
	}
	m, err := topology.ParseMarker(f.Marker)
	// In format 1 the id may be that of an upgrade which is on its way here.
	if err == nil && m.Cluster != "" && m.Cluster != t.ID() && (t.ID() != "" || m.Epoch <= t.Epoch) {
		err = handover.Foreign(t.Identity(), c.Name, m, nil)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// within bounds one probe, connecting included: two that get no answer are enough.
func (r *record) probeTimeout() time.Duration { return r.downAfter / enoughFailures }

// faultOf says what is wrong with a server; empty: nothing. One that answers but refuses to write keeps rows from being
// written, since their entries cannot be put out of reach there. Where there are no rows, only a replica is wrong: what
// does not fit into memory is refused to the application, as by Redis alone, and that is better than losing what is
// there.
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

// pause is the time until the next probe should begin, from when the last one did.
func (r *record) pause(now time.Time) time.Duration {
	if r.failures > 0 && now.Sub(r.lastHealthy) >= slowAfter {
		return slowProbeInterval
	}
	return ProbeInterval
}

// diagnosis is how a server is, by this sidecar's probes, at one moment.
type Status struct {
	against    bool          // this sidecar votes against it
	HealthyFor time.Duration // for how long it has been well; 0: it is not
	RunID      string        // met last
	Fault      string

	alive, Usable bool
	busy          bool
	Objected      bool // fault is an objection to the process
	Kept          topology.KeepReason
	marker, Lacks string
	ReplID        string
	ReplacedGen   uint64
	Rejection     string // why the process was not taken in
	retry         bool   // it is time to try that again
}

func (r *record) status(now time.Time) Status {
	s := Status{
		against: r.against, RunID: r.runID, Fault: r.fault, alive: r.alive, Usable: r.usable, Kept: r.kept,
		marker: r.facts.Marker, Lacks: r.facts.Lacks(), ReplID: r.facts.ReplID, ReplacedGen: r.replacedGen,
		busy: r.busy,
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
		s.retry = now.Sub(r.rejection.at) >= rejectedFor || r.rejection.marker != r.facts.Marker
	}
	return s
}

// serves reports whether c answers: as the process that the topology names and that may be used, or that it is occupied
// for now, which says nothing of the process.
func (s Status) Serves(c *topology.Cache) bool {
	return s.Usable && s.RunID == c.RunID || s.busy
}

// displaced reports whether another process is at the address of c than the one named, and will not be taken in.
func (s Status) displaced(t *topology.Topology, c *topology.Cache) bool {
	return s.RunID != c.RunID && (s.Rejection != "" || s.Objected || s.HealthyFor > 0 && Aliased(t, c, s.RunID))
}

// gone reports whether the process that the topology names for c is dead, as far as this sidecar can tell.
func (s Status) gone(t *topology.Topology, c *topology.Cache) bool {
	return s.against && !s.alive || s.displaced(t, c) || s.HealthyFor > 0 && c.RunID != "" && s.RunID != c.RunID && c.State == topology.Draining && !t.InUse(c)
}

// keeps reports whether c keeps its plain keys, by the topology or by what this sidecar has seen of it since.
func (s Status) Keeps(t *topology.Topology, c *topology.Cache) bool {
	return t.KeepsPlainKeys(c) || c.PlainKeys == "" && s.Kept != ""
}
