package forecast

import "ringside/internal/cachepolicy"

// standbyRateOf returns the share of a read's calls that a standby would run under postgres.replica_reads: those that
// may look into the cache and get no hit, if the read is slow enough. A paused table gives no hits.
func (o *outcome) standbyRateOf(st *statement) float64 {
	if st.meanTime() < cachepolicy.StandbyFrom {
		return 0
	}
	return max(o.transactions.eligible(st)-o.hitRates[st], 0)
}

// moveToStandby sums up what a standby would change. It needs the final hit rates.
func (o *outcome) moveToStandby() {
	var questions float64
	for _, st := range o.workload.ofKind(read) {
		o.standbyRates[st] = o.standbyRateOf(st)
		o.moved += st.cost * o.standbyRates[st]
		questions += st.calls * o.standbyRates[st]
	}
	// A transaction whose reads all hit or move does not begin on the primary either.
	awayRate := o.workload.meanOfReads(func(st *statement) float64 { return o.hitRates[st] + o.standbyRates[st] })
	var spared float64
	for _, st := range o.workload.ofKind(framing) {
		spared += st.cost * (o.transactions.spared(st, awayRate) - o.hitRates[st])
	}
	o.standbyGain = (o.moved+spared)*o.assumptions.remainder - questions*positionCost
}

// savingWithStandby returns the share of the primary's time that is saved if a standby runs the slow misses.
func (o *outcome) savingWithStandby() float64 { return o.saving() + o.standbyGain/o.workload.cost }
