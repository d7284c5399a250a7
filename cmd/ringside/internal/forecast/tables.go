package forecast

import (
	"cmp"
	"math"
	"slices"

	"ringside/internal/cachepolicy"
	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/sql/cacheable"
)

// traffic is what one table would see behind a sidecar.
type traffic struct {
	calls        float64                       // of the cacheable statements that read it
	reads        map[enrolment.Columns]float64 // their mentions of it, by the columns that confine them
	writes, rows float64                       // the statements that write it, and their rows
	// effectiveWrites are the writes that change a row. Only those fire the trigger of a keyed table.
	effectiveWrites float64

	keyed  enrolment.Columns
	paused bool
}

// commits returns how many end the table's tokens. A transaction mostly writes a table once.
func (t *traffic) commits() float64 {
	if t.keyed != "" {
		return t.effectiveWrites
	}
	return t.writes
}

// narrowedBy returns the keyed column by which a sidecar would narrow each mention, or nil if one has none.
func (t *traffic) narrowedBy(u use) (columns []string) {
	for _, confining := range u.confining {
		column, found := each.Find(t.keyed.Names(), confining.Has)
		if !found {
			return nil
		}
		columns = append(columns, column)
	}
	return columns
}

// traffics has the tables that a workload reads through the cache, or writes.
type traffics map[*table]*traffic

func trafficsOf(w *workload) traffics {
	all := traffics{}
	for _, st := range w.ofKind(read) {
		for _, u := range st.lookup.uses {
			t := all.of(u.table)
			t.calls += st.calls
			if len(u.confining) == 0 {
				t.reads[""] += st.calls
			}
			for _, confining := range u.confining {
				t.reads[confining] += st.calls
			}
		}
	}
	for _, st := range w.ofKind(write) {
		for _, written := range st.writes {
			t := all.of(written)
			t.writes += st.calls
			t.rows += st.rows
			t.effectiveWrites += min(st.calls, st.rows)
		}
	}
	return all
}

func (all traffics) of(t *table) *traffic {
	if all[t] == nil {
		all[t] = &traffic{reads: map[enrolment.Columns]float64{}}
	}
	return all[t]
}

// key chooses the columns of the tables that are written, whose traffic takes so many seconds.
func (all traffics) key(seconds float64) {
	// A sidecar goes by recent traffic, which is this share of all.
	remembered := cachepolicy.HalfLife.Seconds() / math.Ln2 / seconds
	for table, t := range all {
		if t.writes == 0 {
			continue
		}
		recent := map[enrolment.Columns]float64{}
		for confining, reads := range t.reads {
			recent[confining] = reads * remembered
		}
		t.keyed = cachepolicy.Choice{Reads: recent, Distinct: table.distinct}.Columns()
	}
}

// pause pauses the tables whose hits do not pay for their commits. That takes the hits from the tables that they are
// joined with, so it repeats until all others pay.
func (all traffics) pause(reads []*statement, hitRates map[*statement]float64) {
	for changed := true; changed; {
		hits := map[*table]float64{}
		for _, st := range reads {
			if all.pausedTableOf(st) != nil {
				continue
			}
			worth := cacheable.Worth(st.meanTime())
			for _, u := range st.lookup.uses {
				hits[u.table] += st.calls * hitRates[st] * float64(worth)
			}
		}
		changed = false
		for table, t := range all {
			if !t.paused && !cachepolicy.Pays(hits[table], t.commits()) {
				t.paused, changed = true, true
			}
		}
	}
}

// pausedTableOf returns a paused table that a read uses, or nil. It takes the one with most writes, whose pause may be
// the cause of the others'.
func (all traffics) pausedTableOf(st *statement) *table {
	paused := each.Filter(st.lookup.uses, func(u use) bool { return all[u.table].paused })
	if len(paused) == 0 {
		return nil
	}
	byWrites := func(a, b use) int { return cmp.Compare(all[a.table].writes, all[b.table].writes) }
	return slices.MaxFunc(paused, byWrites).table
}
