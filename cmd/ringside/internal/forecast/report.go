package forecast

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
)

// Verdict says whether to adopt cached results.
type Verdict string

// The verdicts.
const (
	WorthIt    Verdict = "worth it"
	WorthATry  Verdict = "worth a trial"
	NotWorthIt Verdict = "not worth it"
	Unknown    Verdict = "unknown" // Report.Cause says why
)

// Report is a forecast. Its shares are percentages of the database's present time, unless they say otherwise.
type Report struct {
	Database string  `json:"database"`
	Verdict  Verdict `json:"verdict"`
	// Cause and Cure are set in place of the Estimate if the verdict is Unknown.
	Cause string   `json:"cause,omitempty"`
	Cure  []string `json:"cure,omitempty"`
	*Estimate
}

// Estimate is the part of a Report that needs statistics.
type Estimate struct {
	Seconds float64 `json:"seconds"` // that the statistics cover
	Calls   int64   `json:"calls"`

	Saving         Range   `json:"saving_percent"`           // net; below 0, the database works harder
	WriteCost      Range   `json:"write_cost_percent"`       // that writes of cached tables add
	FirstWriteCost Range   `json:"first_write_cost_percent"` // the same, until tables are paused
	Qualifying     float64 `json:"qualifying_percent"`       // in cacheable reads at READ COMMITTED, BEGIN and the like
	Connections    float64 `json:"connections_percent"`      // in opening sessions, which the sidecar's pool spares
	Upkeep         Range   `json:"upkeep_percent"`           // that ringside's polls and WAL reader add

	// Standby is the time of the misses that a standby would run under postgres.replica_reads. SavingWithStandby is
	// what the primary then saves in all, in place of Saving.
	Standby           Range `json:"standby_percent"`
	SavingWithStandby Range `json:"saving_with_standby_percent"`

	Statements []Statement `json:"statements"` // the costliest first
	Tables     []Table     `json:"tables"`     // that are written, the busiest first
	Notes      []string    `json:"notes"`      // on what makes the forecast less certain
}

// Range is two percentages.
type Range struct {
	Low  int `json:"low"`
	High int `json:"high"`
}

// Statement is the forecast for the calls of one statement.
type Statement struct {
	Text      string   `json:"text"`             // without values; empty if the server has lost it
	Tables    []string `json:"tables,omitempty"` // that it reads through the cache, or writes
	Calls     int64    `json:"calls"`
	Time      float64  `json:"time_percent"`
	Qualifies bool     `json:"qualifies"`
	Hits      Range    `json:"hit_percent"`     // of its calls
	Standby   Range    `json:"standby_percent"` // of its calls, that a standby would run
	// Reason says why it does not qualify, or what costs it most hits.
	Reason string `json:"reason,omitempty"`
}

// Table is the forecast for a table that is written.
type Table struct {
	Name   string   `json:"name"`
	Reads  int64    `json:"reads"` // the cacheable ones
	Writes int64    `json:"writes"`
	Keyed  []string `json:"keyed,omitempty"` // the columns that a sidecar would choose
	Paused bool     `json:"paused"`          // even under favourable assumptions
}

const (
	// margin widens the range on each side, in points, for the error of the costs. The measured saving of one load
	// differs by as much from run to run.
	margin = 10
	// widestRange bounds the range, in points. A wider one would not help to decide.
	widestRange = 30
	// worthwhileSaving is the percentage from which a sidecar and a Redis server are worth running.
	worthwhileSaving = 20
)

// Of returns the forecast for a sample. life is that of a cached result.
func Of(sample *Sample, life time.Duration) *Report {
	if sample.Obstacle != nil {
		return unknown(sample, sample.Obstacle)
	}
	w := newWorkload(sample)
	if obstacle := shortageOf(sample, w); obstacle != nil {
		return unknown(sample, obstacle)
	}
	low, high := outcomeOf(w, cautious(), life), outcomeOf(w, favourable(), life)
	e := &Estimate{
		Seconds:        math.Round(sample.Seconds),
		Calls:          int64(w.calls),
		WriteCost:      rangeOf(low.writeCost/w.cost, high.writeCost/w.cost),
		FirstWriteCost: rangeOf(low.firstWriteCost/w.cost, high.firstWriteCost/w.cost),
		Qualifying:     percent(max(low.qualifying(), high.qualifying())),
		Connections:    percent(w.connecting / w.cost),
		Upkeep:         rangeOf(low.upkeep(), high.upkeep()),
		Standby:        rangeOf(low.moved/w.cost, high.moved/w.cost),
		Statements:     each.Map(w.statements, func(st *statement) Statement { return describe(st, low, high) }),
		Tables:         writtenTables(high),
	}
	ends := rangeOf(low.saving(), high.saving())
	most := int(math.Ceil(e.Qualifying+e.Connections)) - e.Upkeep.Low
	e.Saving = ends.withMargin(most)
	e.SavingWithStandby = rangeOf(low.savingWithStandby(), high.savingWithStandby()).withMargin(most)
	e.Notes = notesOn(sample, low, high)
	return &Report{Database: sample.Database, Verdict: verdictOn(e.Saving, ends), Estimate: e}
}

func unknown(sample *Sample, o *Obstacle) *Report {
	return &Report{Database: sample.Database, Verdict: Unknown, Cause: o.Cause, Cure: o.Cure}
}

// percent keeps one decimal.
func percent(share float64) float64 { return math.Round(1000*share) / 10 }

// rangeOf takes two shares in any order.
func rangeOf(a, b float64) Range {
	return Range{int(math.Round(100 * min(a, b))), int(math.Round(100 * max(a, b)))}
}

// withMargin widens r, but not above most. If that exceeds widestRange, it keeps the middle.
func (r Range) withMargin(most int) Range {
	r = Range{r.Low - margin, min(r.High+margin, most, 99)}
	if excess := r.High - r.Low - widestRange; excess > 0 {
		r.Low += excess / 2
		r.High = r.Low + widestRange
	}
	return r
}

// verdictOn also takes the ends that the two sets of assumptions have given, since the range may have been cut.
func verdictOn(saving, ends Range) Verdict {
	switch {
	case min(saving.Low, ends.Low) >= worthwhileSaving:
		return WorthIt
	case max(saving.High, ends.High) <= worthwhileSaving:
		return NotWorthIt
	default:
		return WorthATry
	}
}

func describe(st *statement, low, high *outcome) Statement {
	s := Statement{
		Text: st.text, Calls: int64(st.calls), Time: percent(st.cost / low.workload.cost),
		Qualifies: st.refusal == "", Hits: rangeOf(low.hitRates[st], high.hitRates[st]), Reason: st.refusal,
		Standby: rangeOf(low.standbyRates[st], high.standbyRates[st]),
	}
	tables := st.writes
	if st.kind == read {
		tables = each.Map(st.lookup.uses, func(u use) *table { return u.table })
	}
	s.Tables = each.Map(tables, func(t *table) string { return t.name })
	if st.kind != read {
		return s
	}
	readCommitted := max(low.transactions.readCommitted(st), high.transactions.readCommitted(st))
	if readCommitted < notableShare {
		s.Qualifies = false
		s.Reason = "it runs above READ COMMITTED"
	} else if mostlyMisses := s.Hits.Low < 50; mostlyMisses {
		s.Reason = whyItMisses(st, low, high)
	}
	return s
}

// whyItMisses names the main cause of a read's misses. Eligibility comes first, since a table whose reads may not look
// into the cache is paused for that reason.
func whyItMisses(st *statement, low, high *outcome) string {
	if low.transactions.eligible(st) < 0.5 {
		return "its transaction may have written, or run above READ COMMITTED"
	}
	if paused := high.traffics.pausedTableOf(st); paused != nil {
		return paused.name + " would be paused: it has too few hits for its writes"
	}
	if st.lookup.unbounded != "" {
		return st.lookup.unbounded
	}
	if st.lookup.combinations > st.lookup.results {
		return "it compares several columns, whose values together may repeat too rarely"
	}
	losses := func(u use) float64 {
		flushes, narrowLosses := low.lossesBy(st, u)
		return flushes*st.lookup.results + narrowLosses
	}
	worst := slices.MaxFunc(st.lookup.uses, func(a, b use) int { return cmp.Compare(losses(a), losses(b)) })
	if losses(worst) > st.calls/4 {
		return "writes of " + worst.table.name + " invalidate it"
	}
	if paused := low.traffics.pausedTableOf(st); paused != nil {
		return paused.name + " may be paused: it has few hits for its writes"
	}
	return "its values may repeat too rarely"
}

func writtenTables(o *outcome) []Table {
	tables := []Table{}
	for table, t := range o.traffics {
		if t.writes == 0 {
			continue
		}
		described := Table{Name: table.name, Reads: int64(t.calls), Writes: int64(t.writes), Paused: t.paused}
		if !t.paused {
			described.Keyed = t.keyed.Names()
		}
		tables = append(tables, described)
	}
	slices.SortFunc(tables, func(a, b Table) int {
		return cmp.Or(cmp.Compare(b.Writes, a.Writes), strings.Compare(a.Name, b.Name))
	})
	return tables
}
