package adminclient

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// moveSummary is the progress of one move, over all its parts.
type moveSummary struct {
	parts int // 0: the move is not listed
	text  string
	ended bool
	err   error // set if a part has failed or was cancelled
}

// summarize sums up those of the parts that belong to the move id.
func summarize(parts []admin.MovePart, id int64) moveSummary {
	var all, done, cancelled int
	var copied, rows int64
	var rate float64
	var running, waiting, failures []string
	alike := map[string]int{} // how many parts each text of running stands for
	for _, p := range parts {
		if p.Move != id {
			continue
		}
		all++
		rows, copied = rows+max(p.Rows, p.Copied), copied+p.Copied // Rows is an estimate, and may be too low
		switch p.State {
		case "done":
			done++
		case "failed":
			failures = append(failures, p.Why)
		case "cancelled":
			cancelled++
		case "waiting":
			if p.Why != "" && !slices.Contains(waiting, p.Why) {
				waiting = append(waiting, p.Why)
			}
		case "running":
			rate += p.Rate
			text := fmt.Sprintf("%s to %s: %s", p.From, p.To, p.Activity())
			if p.Why != "" {
				text += " (" + p.Why + ")"
			}
			if alike[text]++; alike[text] == 1 {
				running = append(running, text)
			}
		}
	}
	s := moveSummary{parts: all, ended: all > 0 && done+len(failures)+cancelled == all}
	total := display.Count(all, "part")
	s.text = fmt.Sprintf("%d of %s done, %d of about %d rows copied", done, total, copied, rows)
	if rate > 0 {
		s.text += fmt.Sprintf(", %.0f rows/s", rate)
	}
	for _, text := range running {
		s.text += "; " + display.Count(alike[text], "part") + " from " + text
	}
	if len(waiting) > 0 {
		s.text += "; waiting: " + strings.Join(waiting, "; ")
	}
	switch {
	case len(failures) > 0:
		first := display.Printable(display.OneLine(failures[0]))
		s.err = fmt.Errorf("%d of %s cancelled: %s", len(failures), total, first)
	case cancelled > 0:
		s.err = fmt.Errorf("%d of %s cancelled", cancelled, total)
	}
	return s
}

// OpenMoves describes each move that has not ended in one line, as AwaitMove does.
func OpenMoves(list admin.MoveList) (lines []string) {
	var seen []int64
	for _, p := range list.Moves {
		if slices.Contains(seen, p.Move) {
			continue
		}
		seen = append(seen, p.Move)
		if s := summarize(list.Moves, p.Move); !s.ended {
			lines = append(lines, fmt.Sprintf("move %d: %s", p.Move, s.text))
		}
	}
	return lines
}
