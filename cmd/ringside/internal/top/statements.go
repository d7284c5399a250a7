package top

import (
	"fmt"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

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
		hits := "-"
		if s.HitRatio >= 0 {
			hits = fmt.Sprintf("%.0f%%", 100*s.HitRatio)
		}
		table.Add(s.Calls, FormatTime(s.TimeMS), FormatTime(s.MeanMS()), s.Errors, hits, FormatTime(s.SavedMS),
			s.Route(), shorten(s.Text, width))
		if remark := s.Remark(); remark != "" {
			table.Add(" ", " ", " ", " ", " ", " ", " ", "-- "+remark)
		}
	}
	return table
}

// shorten cuts a statement to width characters, unless that is 0. The columns of a query go first, since its tables and
// conditions tell more.
func shorten(statement string, width int) string {
	text := []rune(statement)
	if width == 0 || len(text) <= width {
		return statement
	}
	if from := selectFrom.FindStringIndex(statement); from != nil {
		if columns := utf8.RuneCountInString(statement[:from[0]]); columns > width/5 {
			keep := max(width/5, columns-(len(text)-width)-1)
			text = slices.Concat(text[:keep], []rune("…"), text[columns:])
		}
	}
	if len(text) > width {
		text = append(text[:width-1], '…')
	}
	return string(text)
}

var selectFrom = regexp.MustCompile(`(?i) from `)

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
