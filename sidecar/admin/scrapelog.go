package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

// scrapeLog is the promhttp.Logger of /metrics. It leaves out a scrape that its client has cancelled, for which
// promhttp reports one error for each metric.
type scrapeLog struct{ log *slog.Logger }

func (l scrapeLog) Println(words ...any) {
	for _, word := range words {
		if err, ok := word.(error); ok && errors.Is(err, context.Canceled) {
			return
		}
	}
	l.log.Warn(strings.TrimSpace(fmt.Sprintln(words...)))
}
