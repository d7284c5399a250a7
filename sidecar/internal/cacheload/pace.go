package cacheload

import "time"

// Pace says whether a server answers slowly.
type Pace uint8

// The paces.
const (
	Normal  Pace = iota
	Outlier      // far slower than another server
	Slow         // so slow that it holds up its clients
)

const (
	outlierFrom = 50 * time.Millisecond
	slowFrom    = 250 * time.Millisecond
	// outlierFactor is how many times slower than the fastest other server a slow one is.
	outlierFactor = 10
)

// paceOf judges a server by the time that most of its probes took at least, and by the latency of the fastest other
// server. Either may be Unknown.
//
// A busy machine must not make a server seem slow. Probes during which this process was late do not count, a few slow
// ones do not change sustained, and what delays all probes alike raises the baseline too. Without a baseline, only a
// delay counts that is far beyond what a punctual process adds.
func paceOf(sustained, baseline time.Duration) Pace {
	compared := baseline != Unknown
	switch {
	case compared && sustained < outlierFactor*baseline:
		return Normal
	case sustained >= slowFrom:
		return Slow
	case compared && sustained >= outlierFrom:
		return Outlier
	}
	return Normal
}

// judge sets the Baseline and the Pace of each load.
func judge(loads map[string]Load) {
	fastest := fastestOf(loads, "")
	runnerUp := fastestOf(loads, fastest)
	for name, l := range loads {
		other := fastest
		if name == fastest {
			other = runnerUp
		}
		l.Baseline = Unknown
		if other != "" {
			l.Baseline = loads[other].Latency
		}
		l.Pace = paceOf(l.sustained, l.Baseline)
		loads[name] = l
	}
}

// fastestOf returns the server with the lowest known latency, apart from one; "" if there is none.
func fastestOf(loads map[string]Load, except string) (fastest string) {
	for name, l := range loads {
		if name == except || l.Latency == Unknown {
			continue
		}
		if fastest == "" || l.Latency < loads[fastest].Latency {
			fastest = name
		}
	}
	return fastest
}
