package admin

import (
	"fmt"
	"html/template"
	"strings"

	"ringside/internal/display"
)

// formats are the ways in which the page's templates write numbers and keys.
var formats = template.FuncMap{
	"grouped": grouped, "percent": percent, "remaining": remaining, "readable": readable, "rate": rate,
	"ratio": ratio, "duration": duration, "size": size, "spans": spans, "owners": owners,
}

// notMeasured stands for a figure that is unknown.
const notMeasured = "–"

// grouped writes 65536 as 65,536. Any integer that is not negative will do.
func grouped(n any) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// readable writes a text that anybody could have chosen: as it is, or quoted where people could not read it.
func readable(text string) string {
	if text == "" {
		return ""
	}
	return display.Printable(text)
}

// span is a piece of a message.
type span struct {
	Text string
	Code bool // it stood in backquotes: a command, or a setting
}

// spans cuts a message at its backquotes, unless one of them has no partner.
func spans(message string) []span {
	if strings.Count(message, "`")%2 != 0 {
		return []span{{Text: message}}
	}
	var all []span
	for i, text := range strings.Split(message, "`") {
		all = append(all, span{text, i%2 == 1})
	}
	return all
}

// rate writes how often something happens, each second. That may be unknown.
func rate(perSecond float64) string {
	if perSecond < 0 {
		return notMeasured
	}
	if perSecond > 0 && perSecond < 10 {
		return fmt.Sprintf("%.1f/s", perSecond)
	}
	return grouped(int64(perSecond+0.5)) + "/s"
}

// remaining writes a time that something takes yet, in seconds; below 0: not known.
func remaining(seconds float64) string {
	switch {
	case seconds < 0:
		return ""
	case seconds < 100:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 100*60:
		return fmt.Sprintf("%.0f min", seconds/60)
	}
	return fmt.Sprintf("%.1f h", seconds/3600)
}

func percent(share float64) string { return fmt.Sprintf("%.2f%%", 100*share) }

// ratio writes a share that may be unknown.
func ratio(share float64) string {
	if share < 0 {
		return notMeasured
	}
	return fmt.Sprintf("%.1f%%", 100*share)
}

// duration writes a time in milliseconds that may be unknown.
func duration(ms float64) string {
	switch {
	case ms < 0:
		return notMeasured
	case ms == 0:
		return "0 ms"
	case ms < 1:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 10:
		return fmt.Sprintf("%.1f ms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	case ms < 10_000:
		return fmt.Sprintf("%.1f s", ms/1000)
	}
	return remaining(ms / 1000)
}

// size writes a number of bytes in binary units.
func size(bytes int64) string {
	n, unit := float64(bytes), 0
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for ; n >= 1024 && unit < len(units)-1; unit++ {
		n /= 1024
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", n), ".0") + " " + units[unit]
}
