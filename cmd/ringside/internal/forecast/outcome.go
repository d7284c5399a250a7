package forecast

import (
	"time"

	"ringside/internal/cachepolicy"
	"ringside/internal/sql/bind"
)

// outcome is what becomes of a workload under one set of assumptions. Its times are in milliseconds.
type outcome struct {
	workload     *workload
	assumptions  assumptions
	traffics     traffics
	transactions transactions

	hitRates map[*statement]float64 // also of framing statements and settings
	// The time that hits save, that writes of cached tables add, and that the other statements add.
	spared, writeCost, slowdown float64
	firstWriteCost              float64 // until tables are paused

	standbyRates map[*statement]float64 // the share of a read's calls that a standby would run
	// moved is the time of those calls, and standbyGain is what the primary saves by them, net.
	moved, standbyGain float64
}

// outcomeOf takes the life of a cached result.
func outcomeOf(w *workload, a assumptions, life time.Duration) *outcome {
	o := &outcome{
		workload: w, assumptions: a, traffics: trafficsOf(w), transactions: transactionsOf(w, a),
		hitRates: map[*statement]float64{}, standbyRates: map[*statement]float64{},
	}
	reads, busySeconds := w.ofKind(read), w.seconds*a.busyShare
	o.traffics.key(busySeconds)
	// Statistics of less than a result's life show no more repetitions than they contain.
	expiries := max(busySeconds/life.Seconds(), a.busyShare)
	for _, st := range reads {
		o.hitRates[st] = o.hitRateOf(st, expiries)
	}
	o.firstWriteCost = o.costOfWrites()
	o.traffics.pause(reads, o.hitRates)

	for _, st := range reads {
		if o.traffics.pausedTableOf(st) != nil {
			o.hitRates[st] = 0
		}
	}
	hitRate := w.meanOfReads(func(st *statement) float64 { return o.hitRates[st] })
	for _, st := range w.ofKind(framing) {
		o.hitRates[st] = o.transactions.spared(st, hitRate)
	}
	for _, st := range w.ofKind(setting) {
		o.hitRates[st] = 1
	}
	for _, st := range w.statements {
		o.spared += st.cost * o.hitRates[st]
	}
	o.writeCost = o.costOfWrites()
	o.slowdown = (w.cost - w.connecting - o.spared) * (a.remainder - 1)
	o.moveToStandby()
	return o
}

// saving returns the share of the database's time that is saved. It is negative if the database works harder.
func (o *outcome) saving() float64 {
	return (o.spared+o.workload.connecting-o.writeCost-o.slowdown)/o.workload.cost - o.upkeep()
}

// upkeep returns the time of ringside's polls and its WAL reader, as a share of the database's present time.
func (o *outcome) upkeep() float64 {
	return o.assumptions.upkeep * o.workload.seconds / o.workload.cost
}

// qualifying returns the share of the database's time that the sidecar could answer. It leaves out the reads above
// READ COMMITTED, and their part of the framing statements.
func (o *outcome) qualifying() float64 {
	w := o.workload
	cost := w.costOf(setting)
	for _, st := range w.ofKind(read) {
		cost += st.cost * o.transactions.readCommitted(st)
	}
	strict := o.strictShare()
	for _, st := range w.ofKind(framing) {
		cost += st.cost * max(1-strict, o.hitRates[st])
	}
	return cost / w.cost
}

// strictShare returns the share of the reads' calls that run above READ COMMITTED.
func (o *outcome) strictShare() float64 {
	return o.workload.meanOfReads(func(st *statement) float64 { return 1 - o.transactions.readCommitted(st) })
}

// hitRateOf returns that of a read while none of its tables is paused.
func (o *outcome) hitRateOf(st *statement, expiries float64) float64 {
	eligible := o.transactions.eligible(st)
	if eligible == 0 || st.lookup.unbounded != "" && !o.assumptions.inputsRepeat {
		return 0
	}
	d := demand{reads: st.calls * eligible, results: st.lookup.resultsUnder(o.assumptions), expiries: expiries}
	for _, u := range st.lookup.uses {
		flushes, narrowLosses := o.lossesBy(st, u)
		d.flushes += flushes
		d.narrowLosses += narrowLosses
	}
	return eligible * d.hitRate(o.assumptions)
}

// lossesBy returns the part that one of a read's tables has in demand.flushes and demand.narrowLosses.
func (o *outcome) lossesBy(st *statement, u use) (flushes, narrowLosses float64) {
	t := o.traffics[u.table]
	columns := t.narrowedBy(u)
	if columns == nil {
		return t.commits(), 0
	}
	for _, column := range columns {
		values := u.table.values(column)
		rowsPerValue := max(u.table.rows/values, 1)
		// The rows of a call tell how long its list of values is, and those of a write how many values it changes.
		listed := 1.0
		if len(st.lookup.uses) == 1 {
			listed = max(st.rows/st.calls/rowsPerValue, 1)
		}
		if listed > bind.MaxValues {
			return t.commits(), 0
		}
		written := max(t.commits(), t.rows/rowsPerValue)
		narrowLosses += written * listed * st.lookup.resultsUnder(o.assumptions) / values
	}
	return 0, narrowLosses
}

// costOfWrites returns the time that the triggers and commits of the tables that are not paused would take.
func (o *outcome) costOfWrites() (cost float64) {
	var writes float64
	for _, st := range o.workload.ofKind(write) {
		cached := 0.0
		for _, table := range st.writes {
			if !o.traffics[table].paused {
				cached++
			}
		}
		cost += cached * (st.calls*triggerCostPerCall + st.rows*triggerCostPerRow)
		writes += min(cached, 1) * st.calls
	}
	together := min(o.transactions.writing*o.assumptions.writesPerCommit, writes) // in explicit transactions
	commits := writes - together + together/o.assumptions.writesPerCommit
	return cost + commits*cachepolicy.HitsPerCommit*simpleReadCost*o.assumptions.tokenCost
}
