package cacheload

import (
	"slices"
	"time"

	"ringside/internal/redisinfo"
	"ringside/internal/wait"
)

const (
	// window is the time that rates and latencies cover.
	window = 5 * time.Second
	// Unknown stands for a figure that was not measured in the window.
	Unknown = -1
)

// Probe is the result of one health check.
type Probe struct {
	Timing   wait.Probe
	Answered bool // false: it failed, and the other fields mean nothing

	RunID     string
	HasMarker bool
	Activity  redisinfo.Activity // as last read, which not every probe does

	// So many sidecars probe the server, each once in Interval. They are taken to read the same keys as this one.
	Sidecars int
	Interval time.Duration
	// Of the keys that the probe has read besides the marker, so many were there and so many were not.
	KeysFound, KeysMissing int
}

// Load is the load of one server in the last few seconds. Rates are per second.
type Load struct {
	Requests, Hits, Misses float64       // of all its clients; may be Unknown
	Errors                 float64       // that this sidecar's clients got
	Latency                time.Duration // the median time of a probe; may be Unknown
	Pace                   Pace
	// Baseline is the Latency of the fastest other server, by which Pace was judged; Unknown if none answers.
	Baseline time.Duration

	// sustained is the time that three of four probes took at least; Unknown if there were too few.
	sustained time.Duration
}

// meter turns the probes of one server into its Load. It is pure: time is given to it.
type meter struct {
	since  time.Time // when the first probe ended
	probes []timed   // those of the window, the oldest first

	unreachable, errorReplies uint64

	runID    string
	activity redisinfo.Activity // the last reading
	readAt   time.Time          // when that was taken
	totals   totals
	readings []reading // those of the window, the oldest first
}

// timed is a probe in the window.
type timed struct {
	at     time.Time
	took   time.Duration // Unknown if it failed, or if this process was late
	errors uint64        // all until then
}

// totals sums a server's work since the first probe, over restarts of the server.
type totals struct{ requests, hits, misses counter }

type reading struct {
	at time.Time
	totals
}

// counter is a sum that never falls. A reading in the middle of another probe is too low by that probe's commands, and
// the next one makes up for it.
type counter struct {
	sum  int64
	owed int64 // by how much the readings are below sum
}

// mostOwed bounds counter.owed, so that a steady overestimate of the probes does not hide later traffic.
const mostOwed = 8

func (c *counter) add(n int64) {
	n -= c.owed
	c.sum += max(n, 0)
	c.owed = min(max(-n, 0), mostOwed)
}

func (m *meter) record(p Probe) {
	now := p.Timing.Ended
	if m.since.IsZero() {
		m.since = now
	}
	took := time.Duration(Unknown)
	if p.Answered && p.Timing.Punctual() {
		took = now.Sub(p.Timing.Began) - p.Timing.Stalled
	}
	m.probes = slices.DeleteFunc(m.probes, func(old timed) bool { return now.Sub(old.at) > window })
	m.probes = append(m.probes, timed{at: now, took: took, errors: m.unreachable + m.errorReplies})
	if p.Answered && p.Activity != m.activity {
		m.read(p)
	}
}

// read takes a new reading of the server's statistics.
func (m *meter) read(p Probe) {
	now, before, after := p.Timing.Ended, m.activity, p.Activity
	markerReads := after.MarkerReads - before.MarkerReads
	if continues := p.RunID == m.runID && markerReads >= 0; continues {
		full, multiGets := after.FullProbes-before.FullProbes, after.MultiGets-before.MultiGets
		brief := min(p.briefProbes(now.Sub(m.readAt), full), multiGets)
		withKeys := min(full+brief, multiGets)
		hits := after.Hits - before.Hits - withKeys*int64(p.KeysFound)
		misses := after.Misses - before.Misses - withKeys*int64(p.KeysMissing)
		if p.HasMarker {
			hits -= markerReads + brief
		} else {
			misses -= markerReads + brief
		}
		m.totals.requests.add(after.Commands - before.Commands - brief)
		m.totals.hits.add(hits)
		m.totals.misses.add(misses)
	} else { // another process, or its statistics were reset
		m.readings = nil
	}
	m.runID = p.RunID
	m.activity, m.readAt = after, now
	m.readings = slices.DeleteFunc(m.readings, func(old reading) bool { return now.Sub(old.at) > window })
	m.readings = append(m.readings, reading{now, m.totals})
}

// briefProbes estimates how many brief probes all sidecars have sent in a period in which they sent so many full ones.
// The pollers send none.
func (p Probe) briefProbes(period time.Duration, full int64) int64 {
	if p.Sidecars <= wait.Pollers {
		return 0
	}
	fromEach := int64(period.Round(p.Interval) / p.Interval)
	all, ofPollers := fromEach*int64(p.Sidecars), fromEach*wait.Pollers
	return max(0, all-max(full, ofPollers))
}

// fewestProbes is how many probes of the window must have been timed before a server can count as slow.
const fewestProbes = 4

// load returns the server's Load, without Pace and Baseline.
func (m *meter) load(now time.Time) Load {
	l := Load{Requests: Unknown, Hits: Unknown, Misses: Unknown, Latency: Unknown, sustained: Unknown}
	if n := len(m.readings); n > 1 && now.Sub(m.readings[n-1].at) <= window {
		first, last := m.readings[0], m.readings[n-1]
		seconds := last.at.Sub(first.at).Seconds()
		l.Requests = float64(last.requests.sum-first.requests.sum) / seconds
		l.Hits = float64(last.hits.sum-first.hits.sum) / seconds
		l.Misses = float64(last.misses.sum-first.misses.sum) / seconds
	}
	if len(m.probes) > 0 {
		first := m.probes[0]
		l.Errors = float64(m.unreachable+m.errorReplies-first.errors) / max(now.Sub(first.at), time.Second).Seconds()
	}
	var times []time.Duration
	for _, p := range m.probes {
		if p.took != Unknown && now.Sub(p.at) <= window {
			times = append(times, p.took)
		}
	}
	slices.Sort(times)
	if len(times) > 0 {
		l.Latency = times[len(times)/2]
	}
	if len(times) >= fewestProbes && now.Sub(m.since) >= window {
		l.sustained = times[len(times)/4]
	}
	return l
}
