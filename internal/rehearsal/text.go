package rehearsal

import (
	"fmt"
	"strings"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

const (
	shownScatters = 3
	// A longer statement loses its middle, where a query has its columns.
	shownHead, shownTail = 40, 200
)

// Text words a report for a terminal.
func Text(r *admin.Rehearsal) string {
	var text strings.Builder
	line := func(format string, args ...any) {
		text.WriteString(display.Printable(display.OneLine(fmt.Sprintf(format, args...))) + "\n")
	}
	list := func(all []admin.RehearsedStatement) {
		for _, s := range all {
			line("    %s: %s", display.Count(int(s.Calls), "call"), abridge(s.Text))
			line("      -- %s", s.Reason)
		}
	}
	if r.Missing != "" {
		line("No rehearsal: %s.", r.Missing)
		return text.String()
	}
	line("Rehearsal on two shards, of %s; the record covers %s of the queries:",
		display.Count(int(r.Calls), "statement"), percent(r.Covered))
	if len(r.Silent) > 0 {
		line("- Left out are the statements of sidecars that did not answer: %s.", strings.Join(r.Silent, ", "))
	}
	line("- For each query of today, the home shard would get %.2f and the other shard %.2f.", r.HomeLoad, r.OtherLoad)
	if !r.Relieves {
		line("- THIS WOULD NOT RELIEVE THE HOME SHARD of queries, only of rows.")
	}
	if len(r.Scatters) == 0 {
		line("- %s of the statements would use a sharded table, and none would be scattered.", percent(r.Sharded))
	} else {
		line("- %s of the statements would be scattered, which is %s of those that use a sharded table. Most often:",
			percent(r.Scattered), percent(r.Scattered/r.Sharded))
		list(r.Scatters[:min(len(r.Scatters), shownScatters)])
	}
	if len(r.Refusals) == 0 {
		line("- None would be refused.")
	} else {
		line("- %s would be REFUSED:", percent(r.Refused))
		list(r.Refusals)
	}
	return text.String()
}

func percent(share float64) string {
	if 0 < share && share < 0.001 {
		return "under 0.1%"
	}
	return fmt.Sprintf("%.1f%%", 100*share)
}

func abridge(statement string) string {
	runes := []rune(statement)
	if len(runes) <= shownHead+shownTail {
		return statement
	}
	return string(runes[:shownHead]) + " … " + string(runes[len(runes)-shownTail:])
}
