package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestOnlyACancelledScrapeIsNotLogged(t *testing.T) {
	var logged strings.Builder
	l := scrapeLog{slog.New(slog.NewTextHandler(&logged, nil))}
	l.Println("error encoding and sending metric family:", fmt.Errorf("writing: %w", context.Canceled))
	l.Println("error gathering metrics:", errors.New("broken"))
	_, got, _ := strings.Cut(logged.String(), " ") // after the time
	if want := "level=WARN msg=\"error gathering metrics: broken\"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
