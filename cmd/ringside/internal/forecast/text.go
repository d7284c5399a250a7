package forecast

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/each"
)

// The text fits one screen.
const (
	shownStatements = 8
	shownTables     = 4
)

// WriteText prints the report for a terminal.
func (r *Report) WriteText(w io.Writer) error {
	var b strings.Builder
	if r.Estimate == nil {
		fmt.Fprintf(&b, "No forecast for %s: %s.\n\n", display.Printable(r.Database), display.Printable(r.Cause))
		for _, line := range r.Cure {
			fmt.Fprintln(&b, line)
		}
	} else {
		r.writeSummary(&b)
		r.writeStatements(&b)
		r.writeTables(&b)
		r.writeVerdict(&b)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func (r *Report) writeSummary(b *strings.Builder) {
	fmt.Fprintf(b, "Forecast for %s, from %s of %s in %s\n\n", display.Printable(r.Database),
		display.Count(r.Calls, "call"), display.Count(len(r.Statements), "statement"), duration(r.Seconds))
	line := func(label, figure, meaning string) { fmt.Fprintf(b, "  %-12s %-12s %s\n", label, figure, meaning) }
	line("Saving", r.Saving.String(), "of the database's time, once the cache is warm and after writes and upkeep")
	line("Qualifies", whole(r.Qualifying), "is in statements that the cache can answer")
	if r.Connections >= 100*notableShare {
		line("Connections", whole(r.Connections), "is in opening sessions, which the sidecar's pool spares")
	}
	line("Writes add", r.WriteCost.String(), "to that time; a commit of a cached table takes up to 3 more round trips")
	if r.FirstWriteCost != r.WriteCost {
		line("", r.FirstWriteCost.String(), "until the sidecar has paused the tables whose hits do not pay for that")
	}
	line("Upkeep adds", r.Upkeep.String(), "for ringside's polls and WAL reader, which cost the same at any traffic")
	if r.Standby.High == 0 {
		line("Standby", r.Standby.String(), "is in misses that a standby could run")
		return
	}
	line("Standby", r.Standby.String(), "is in misses that a standby would run, with postgres.replica_reads")
	line("", r.SavingWithStandby.String(), "is then the primary's saving")
}

func (r *Report) writeStatements(b *strings.Builder) {
	const row = "%5s  %9s  %-11s  %s\n"
	fmt.Fprintf(b, "\n"+row, "TIME", "CALLS", "HITS", "STATEMENT")
	for _, st := range r.mainStatements() {
		hits := "no"
		if st.Qualifies {
			hits = st.Hits.String()
		}
		fmt.Fprintf(b, row, whole(st.Time), fmt.Sprint(st.Calls), hits, abridge(st))
		if st.Reason != "" {
			fmt.Fprintf(b, row, "", "", "", "  "+display.Printable(st.Reason))
		}
	}
}

// mainStatements returns the costliest ones. The last two places are for those that do not qualify, if any are left.
func (r *Report) mainStatements() []Statement {
	const reserved = 2
	if len(r.Statements) <= shownStatements {
		return r.Statements
	}
	first, rest := r.Statements[:shownStatements-reserved], r.Statements[shownStatements-reserved:]
	if refused := each.Filter(rest, func(st Statement) bool { return !st.Qualifies }); len(refused) >= reserved {
		rest = refused
	}
	return slices.Concat(first, rest[:reserved])
}

func (r *Report) writeTables(b *strings.Builder) {
	if len(r.Tables) == 0 {
		return
	}
	table := display.NewTable("MOST WRITTEN", "READS", "WRITES", "WOULD BE")
	for _, t := range r.Tables[:min(len(r.Tables), shownTables)] {
		state := "cached"
		if t.Paused {
			state = "paused: not cached, and without its trigger"
		} else if len(t.Keyed) > 0 {
			state = "cached, keyed by " + strings.Join(t.Keyed, ", ")
		}
		table.Add(t.Name, t.Reads, t.Writes, state)
	}
	b.WriteString("\n")
	_ = display.WriteTables(b, table) // a Builder does not fail
}

func (r *Report) writeVerdict(b *strings.Builder) {
	b.WriteString("\n")
	for _, note := range r.Notes {
		fmt.Fprintf(b, "Note: %s\n", note)
	}
	fmt.Fprintf(b, "Verdict: %s. %s\n", r.Verdict, r.advice())
	standbyDecides := r.Saving.Low < worthwhileSaving && r.SavingWithStandby.Low >= worthwhileSaving
	if standbyDecides {
		fmt.Fprintf(b, "With a standby, it should spare the primary about %d%%.\n", r.SavingWithStandby.middle())
	}
}

func (r *Report) advice() string {
	switch {
	case r.Verdict == WorthIt:
		return fmt.Sprintf("ringside should spare the database about %d%% of its work.", r.Saving.middle())
	case r.Verdict == WorthATry:
		return fmt.Sprintf("Only a run with your load can tell whether ringside saves %d%% or more.", worthwhileSaving)
	case r.Saving.High > 0:
		return fmt.Sprintf("ringside would spare the database %d%% of its work at best.", r.Saving.High)
	default:
		return "ringside would spare the database nothing."
	}
}

func (r Range) middle() int { return (r.Low + r.High) / 2 }

// String gives "20% to 45%".
func (r Range) String() string {
	if r.Low == r.High {
		return fmt.Sprintf("%d%%", r.Low)
	}
	return fmt.Sprintf("%d%% to %d%%", r.Low, r.High)
}

// whole gives a percentage without decimals.
func whole(percentage float64) string { return fmt.Sprintf("%.0f%%", percentage) }

// duration gives seconds in the largest unit of which there are at least two.
func duration(seconds float64) string {
	for _, unit := range []struct {
		name    string
		seconds float64
	}{{"day", 86400}, {"hour", 3600}, {"minute", 60}} {
		if seconds >= 2*unit.seconds {
			return display.Count(int(seconds/unit.seconds), unit.name)
		}
	}
	return display.Count(int(seconds), "second")
}
