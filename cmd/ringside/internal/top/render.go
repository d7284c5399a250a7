package top

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
)

// lines renders the view as text.
func (v *view) lines() []string {
	var b strings.Builder
	_ = display.WriteTables(&b, // a strings.Builder does not fail
		v.sidecarTable(), v.faultTable(), v.cacheTable(), v.databaseTable(), v.shardTable(), v.sqlTable(),
		StatementTable(v.Statements, statementWidth),
		hotKeyTable("HOT KEY", "CACHE", v.HotKeys), hotKeyTable("HOT TAG", "CACHE", v.HotTags),
		hotKeyTable("HOT SHARD KEY", "SHARD", v.HotShardKeys))
	writeRates(&b, "commands/s", v.Commands)
	writeRates(&b, "errors/s", v.Errors)
	return strings.Split(strings.TrimRight(b.String(), "\n"), "\n")
}

func (v *view) sidecarTable() *display.Table {
	headings := []string{"SIDECAR", "EPOCH", "REQUESTS/S", "ERRORS/S", "FROM CACHE", "P50", "P99",
		"CLIENTS", "WAITING", "PENDING ROWS"}
	const nearColumn = 5 // where a narrow terminal still shows it
	if v.All.hasBeenNear {
		headings = slices.Insert(headings, nearColumn, "NEAR HITS/S")
	}
	table := display.NewTable(headings...)
	add := func(name, epoch string, t totals) {
		share := "-"
		if t.CacheShare != nil {
			share = display.Percent(*t.CacheShare)
		}
		cells := []any{name, epoch, formatRate(t.Requests), formatRate(t.Errors), share,
			formatMS(t.P50), formatMS(t.P99), int64(t.Clients), int64(t.Waiting), int64(t.RowOps)}
		if v.All.hasBeenNear {
			cells = slices.Insert(cells, nearColumn, any(formatRate(t.NearHits)))
		}
		table.Add(cells...)
	}
	for _, s := range v.Sidecars {
		if s.Fault == "" {
			add(s.Name, fmt.Sprint(int64(s.Epoch)), s.totals)
		}
	}
	if len(v.Sidecars) > 1 {
		add("all", "", v.All)
	}
	return table
}

func (v *view) faultTable() *display.Table {
	table := display.NewTable("SIDECAR", "ERROR")
	for _, s := range v.Sidecars {
		if s.Fault != "" {
			table.Add(s.Name, display.OneLine(s.Fault))
		}
	}
	return table
}

func (v *view) cacheTable() *display.Table {
	table := display.NewTable("CACHE", "STATE", "DOWN VOTES", "PROBE P99", "BYPASSED/S")
	for _, c := range v.Caches {
		table.Add(c.Name, formatState(c.Up), int64(c.Votes), formatMS(c.Probe), formatRate(c.Degraded))
	}
	return table
}

func (v *view) databaseTable() *display.Table {
	table := display.NewTable("DATABASE", "STATE", "SERVER")
	for _, d := range v.Databases {
		table.Add(d.Number, d.State, d.Place())
	}
	return table
}

func (v *view) shardTable() *display.Table {
	table := display.NewTable("SHARD", "STATE", "REQUESTS/S", "READ P99", "WRITE P99",
		"CONNECTIONS", "LIMIT", "WAITING", "MAX WAIT", "REFUSED/S", "OUTBOX")
	for _, s := range v.Shards {
		table.Add(s.Name, formatState(s.Up), formatRate(s.Requests), formatMS(s.Load), formatMS(s.Write),
			int64(s.InUse), int64(s.Limit), int64(s.Waiting), formatMS(&s.Oldest), formatRate(s.Shed), int64(s.Outbox))
	}
	return table
}

func hotKeyTable(keyHeading, ownerHeading string, keys []hotKey) *display.Table {
	if slices.ContainsFunc(keys, func(k hotKey) bool { return k.Near != "" }) {
		table := display.NewTable(keyHeading, ownerHeading, "REQUESTS/S", "NEAR CACHE")
		for _, k := range keys {
			table.Add(k.Key, k.On, formatRate(k.Rate), formatVerdict(k))
		}
		return table
	}
	table := display.NewTable(keyHeading, ownerHeading, "REQUESTS/S")
	for _, k := range keys {
		table.Add(k.Key, k.On, formatRate(k.Rate))
	}
	return table
}

func formatVerdict(k hotKey) string {
	if k.NearCommand != "" {
		return "would gain: " + k.NearCommand
	}
	return cmp.Or(string(k.Near), "-")
}

// writeRates writes the rates on one line, after a blank one. It writes nothing if there are none.
func writeRates(b *strings.Builder, title string, rates []namedRate) {
	if len(rates) == 0 {
		return
	}
	fmt.Fprintf(b, "\n%s  ", title)
	for _, r := range rates {
		fmt.Fprintf(b, "  %s %s", display.Printable(r.Name), formatRate(r.Rate))
	}
	b.WriteString("\n")
}

func formatState(up bool) string {
	if up {
		return "up"
	}
	return "down"
}

func formatRate(rate float64) string {
	if rate > 0 && rate < 10 {
		return fmt.Sprintf("%.1f", rate)
	}
	return fmt.Sprintf("%.0f", rate)
}

func formatMS(ms *float64) string {
	switch {
	case ms == nil:
		return "-"
	case *ms < 0.001 || *ms >= 10: // two digits would get an exponent
		return fmt.Sprintf("%.0f ms", *ms)
	}
	return fmt.Sprintf("%.2g ms", *ms)
}
