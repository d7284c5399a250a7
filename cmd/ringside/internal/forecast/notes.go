package forecast

import (
	"fmt"
	"slices"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

const (
	// leastCalls is the fewest that give a forecast.
	leastCalls = 1000
	// shortSeconds is the time below which the statistics may lack the application's periodic work.
	shortSeconds = 3600
	// notableShare is the share of the calls or the time from which a doubt gets a note.
	notableShare = 0.01
	// idleShare is the share of one processor below which a database has little to gain.
	idleShare = 0.01
)

// shortageOf returns nil if the statistics are enough for a forecast.
func shortageOf(sample *Sample, w *workload) *Obstacle {
	unreadableCalls := w.callsOf(func(st *statement) bool { return st.kind == unreadable })
	switch {
	case w.hiddenCalls > max(w.calls, leastCalls):
		cause := "most statements are of other roles, whose texts the role " + sample.Role + " may not see"
		return &Obstacle{cause, []string{
			"Connect as the application's role or, as an administrator:", "    " + grantOfStatistics(sample.Role) + ";",
		}}
	case w.calls < leastCalls:
		cause := fmt.Sprintf("pg_stat_statements has only %s of this database, from %s",
			display.Count(int64(w.calls), "call"), duration(sample.Seconds))
		return &Obstacle{cause, []string{runAgain}}
	case unreadableCalls > w.calls/2:
		return &Obstacle{"the texts of most statements are lost or cut off", []string{
			"As an administrator, call pg_stat_statements_reset().", runAgain,
		}}
	}
	return nil
}

func grantOfStatistics(role string) string { return "grant pg_read_all_stats to " + syntax.Quote(role) }

// notesOn returns the doubts about a forecast, whose two sets of assumptions have given low and high.
func notesOn(sample *Sample, low, high *outcome) []string {
	w := low.workload
	notes := []string{}
	note := func(applies bool, format string, args ...any) {
		if applies {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	hidden, lost := w.hiddenCost/(w.cost+w.hiddenCost), w.costOf(unreadable)/w.cost
	keeping := w.callsOf(func(st *statement) bool { return st.keepsSession }) / w.calls
	guessed := w.callsOf(func(st *statement) bool {
		return st.kind == read && slices.ContainsFunc(st.lookup.uses, func(u use) bool { return u.table.hidden })
	}) / w.calls
	connecting, busy := w.connecting/w.cost, w.cost/1000/w.seconds
	unboundedReads := each.Filter(w.ofKind(read), func(st *statement) bool { return st.lookup.unbounded != "" })
	unbounded := each.Sum(unboundedReads, func(st *statement) float64 { return st.cost }) / w.cost
	ends := rangeOf(low.saving(), high.saving())
	strict := rangeOf(low.strictShare(), high.strictShare())

	note(w.hasSidecar,
		"ringside is installed here. Hits are not in these statistics; `ringside statements` counts them.")
	note(w.hiddenCalls > 0,
		"Other roles' statements are hidden, and left out (%.1f%% of the time). Cure: %s",
		100*hidden, grantOfStatistics(sample.Role))
	note(guessed >= notableShare,
		"This role may not see the statistics of some tables, so their values are guessed. The tables' owner may.")
	note(ends.High-ends.Low > widestRange,
		"Much depends on what the statistics do not show. The extremes are %s; the range is their middle.", ends)
	note(unbounded >= notableShare,
		"%.0f%% of the time is in reads by lists, searches or times that need not repeat. At worst they never hit.",
		100*unbounded)
	note(100*connecting >= worthwhileSaving,
		"A plain connection pooler would save about %.0f%% too.", 100*connecting)
	note(keeping >= notableShare,
		"%.0f%% of the calls make a client keep its session, as temporary tables do. Such a client gets no hits.",
		100*keeping)
	note(strict.High >= 100*notableShare,
		"%s of the cacheable reads run above READ COMMITTED. Those get no hits, and no standby runs them.", strict)
	note(lost >= notableShare,
		"%.0f%% of the time is in texts that are lost or cut off. They count as misses.", 100*lost)
	note(sample.Evictions > 0,
		"The server has dropped rare statements from its statistics. Raise pg_stat_statements.max.")
	note(sample.Seconds < shortSeconds,
		"The statistics cover less than an hour, and may lack periodic work.")
	note(busy < idleShare,
		"On average these statements take less than %.0f%% of one processor, so there is little to save.",
		100*idleShare)
	// SQL shows neither the server's processors nor their load, so this note has no condition.
	return append(notes, shortOfProcessors)
}

const shortOfProcessors = "On a server that is short of processors, waits inflate slow statements, " +
	"and the saving may exceed the range."
