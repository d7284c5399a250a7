package panics

import (
	"log/slog"
	"strings"
	"testing"
)

func faulty() { panic("broken") }

func TestTheLogHasTheStackOfTheFirstGoroutine(t *testing.T) {
	var log strings.Builder
	err := NewReporter(nil, slog.New(slog.NewTextHandler(&log, nil))).Run(func() {
		var g Group
		g.Go(faulty)
		g.Go(func() {})
		g.Wait()
	})
	if err == nil || !strings.Contains(log.String(), "panic: broken") || !strings.Contains(log.String(), ".faulty(") {
		t.Fatalf("got %v and the log %s", err, &log)
	}
}

func TestAFatalPanicPassesCatch(t *testing.T) {
	defer func() {
		if text, _ := recover().(fatal); !strings.Contains(string(text), ".faulty(") {
			t.Errorf("recovered %q", text)
		}
	}()
	t.Error("caught", Catch(func() {
		defer Fatal()
		faulty()
	}))
}
