package sidecar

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
	probeEvery = 200 * time.Millisecond
	// A server that has failed for slowAfter is probed less often.
	slowAfter   = 5 * time.Second
	probeSlowly = time.Second
	// A sidecar votes against a server after so many failures in a row, or after enoughFailures when it has been silent
	// for as long as its patience is.
	voteFailures   = 3
	enoughFailures = 2
	// tardy: a probe that began or ended so much later than it should says more of this machine than of the server.
	tardy = 100 * time.Millisecond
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
	patience  time.Duration // how long the server may be silent
	runID     string        // of the process met last
	failures  int           // in a row
	lastWell  time.Time     // when the last probe that went well ended; before the first, when probing began
	wellSince time.Time     // since when all have gone well, with the same process; zero: the last one has not
	fault     string        // why the last one has not
	against   bool          // this sidecar votes against the server

	lastHeard time.Time // when it last answered anything, errors too
	alive     bool      // although it fails: it answers, or may be running a script
	usable    bool      // the last probe met a master that ringside may use, even if it refuses writes for now
	occupied  bool      // the last probe failed only because of a script, loading, or paused writes
	facts     cache.Facts
	objection string // what speaks against the process: it is unfit, or another cluster's
	rejection rejection
	pardoned  time.Time           // see prober.pardon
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
	r.hear(p)
	switch {
	case fault == "":
		if r.wellSince.IsZero() || r.runID != p.health.RunID {
			r.wellSince = p.ended
		}
		r.runID, r.failures, r.lastWell, r.fault, r.against = p.health.RunID, 0, p.ended, "", false
	case p.began.Sub(p.due) > tardy || p.ended.Sub(p.began) > r.within()+tardy:
		// No vote may come of this; but neither may the server return by it.
		r.wellSince = time.Time{}
	default:
		r.failures++
		r.wellSince, r.fault = time.Time{}, fault
		failing := r.failures >= voteFailures || r.failures >= enoughFailures && p.ended.Sub(r.lastWell) >= r.patience
		// Most servers that are full are so for a moment, and rows can be written meanwhile.
		r.against = r.against || failing && (!r.usable || p.ended.Sub(r.lastWell) >= refusingFor)
	}
}

// hear takes in what a probe says beside whether it went well.
func (r *record) hear(p probe) {
	if r.lastHeard.IsZero() {
		r.lastHeard = r.lastWell
	}
	replica := p.health.Refuses == "READONLY"
	if r.usable = p.err == nil && !replica; p.err == nil || cache.Answered(p.err) {
		r.lastHeard = p.ended
	}
	if r.usable && p.health.RunID != r.runID {
		r.runID, r.wellSince, r.lastWell, r.against = p.health.RunID, time.Time{}, p.began, false
	}
	r.occupied = cache.Occupied(p.err)
	r.alive = !replica && !isGone(p.err) && p.ended.Sub(r.lastHeard) < max(r.patience, scriptSilence)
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
func (r *record) within() time.Duration { return r.patience / enoughFailures }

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
	if r.failures > 0 && now.Sub(r.lastWell) >= slowAfter {
		return probeSlowly
	}
	return probeEvery
}

// diagnosis is how a server is, by this sidecar's probes, at one moment.
type diagnosis struct {
	against bool          // this sidecar votes against it
	well    time.Duration // for how long it has been well; 0: it is not
	runID   string        // met last
	fault   string

	alive, usable bool
	occupied      bool
	objected      bool // fault is an objection to the process
	kept          topology.KeepReason
	marker, lacks string
	replID        string
	replacedGen   uint64
	rejection     string // why the process was not taken in
	retry         bool   // it is time to try that again
}

func (r *record) diagnose(now time.Time) diagnosis {
	s := diagnosis{
		against: r.against, runID: r.runID, fault: r.fault, alive: r.alive, usable: r.usable, kept: r.kept,
		marker: r.facts.Marker, lacks: r.facts.Lacks(), replID: r.facts.ReplID, replacedGen: r.replacedGen,
		occupied: r.occupied,
	}
	if !r.wellSince.IsZero() {
		s.well = max(1, now.Sub(r.wellSince))
	}
	switch {
	case !r.usable:
	case r.objection != "":
		s.well, s.usable, s.objected, s.fault = 0, false, true, r.objection
	case r.rejection.reason != "" && r.rejection.runID == r.runID:
		s.well, s.fault, s.rejection = 0, r.rejection.reason, r.rejection.reason
		s.retry = now.Sub(r.rejection.at) >= rejectedFor || r.rejection.marker != r.facts.Marker
	}
	return s
}

// serves reports whether c answers: as the process that the topology names and that may be used, or that it is occupied
// for now, which says nothing of the process.
func (s diagnosis) serves(c *topology.Cache) bool {
	return s.usable && s.runID == c.RunID || s.occupied
}

// displaced reports whether another process is at the address of c than the one named, and will not be taken in.
func (s diagnosis) displaced(t *topology.Topology, c *topology.Cache) bool {
	return s.runID != c.RunID && (s.rejection != "" || s.objected || s.well > 0 && strayed(t, c, s.runID))
}

// gone reports whether the process that the topology names for c is dead, as far as this sidecar can tell.
func (s diagnosis) gone(t *topology.Topology, c *topology.Cache) bool {
	return s.against && !s.alive || s.displaced(t, c) || s.well > 0 && c.RunID != "" && s.runID != c.RunID && c.State == topology.Draining && !t.InUse(c)
}

// keeps reports whether c keeps its plain keys, by the topology or by what this sidecar has seen of it since.
func (s diagnosis) keeps(t *topology.Topology, c *topology.Cache) bool {
	return t.KeepsPlainKeys(c) || c.PlainKeys == "" && s.kept != ""
}
