package top

import (
	"fmt"
	"time"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

const (
	maxStatements = 5
	// statementWidth is how many characters of a statement a view has.
	statementWidth = 60
)

// StatementTable lists statements with up to width characters of their text; 0: all. A remark gets a line of its own.
func StatementTable(statements []admin.Statement, width int) *display.Table {
	table := display.NewTable("CALLS", "TIME", "MEAN", "ERRORS", "HITS", "SAVED", "ROUTE", "STATEMENT")
	for _, s := range statements {
		hits, text := "-", []rune(s.Text)
		if s.HitRatio >= 0 {
			hits = fmt.Sprintf("%.0f%%", 100*s.HitRatio)
		}
		if width > 0 && len(text) > width { // the middle of a query has its columns
			text = []rune(string(text[:width/3]) + "…" + string(text[len(text)-(width-width/3-1):]))
		}
		table.Add(s.Calls, FormatTime(s.TimeMS), FormatTime(s.MeanMS()), s.Errors, hits, FormatTime(s.SavedMS),
			s.Route(), string(text))
		if remark := s.Remark(); remark != "" {
			table.Add(" ", " ", " ", " ", " ", " ", " ", "-- "+remark)
		}
	}
	return table
}

// FormatTime writes milliseconds that may add up to hours.
func FormatTime(ms float64) string {
	switch {
	case ms >= 100_000:
		return (time.Duration(ms/1000) * time.Second).String()
	case ms >= 1000:
		return fmt.Sprintf("%.1f s", ms/1000)
	case ms >= 10:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return formatMS(&ms)
}
