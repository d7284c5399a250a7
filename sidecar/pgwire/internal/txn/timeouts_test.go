package txn

import (
	"testing"
	"time"
)

func TestParseTimeout(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"0": 0, "2000": 2 * time.Second, "2s": 2 * time.Second, " 1.5 min ": 90 * time.Second,
		"250ms": 250 * time.Millisecond,
		"1h":    time.Hour, "1d": 24 * time.Hour, "100us": 0, "1e3": time.Second,
		"0x10": 16 * time.Millisecond, "010": 8 * time.Millisecond,
	} {
		if got := parseTimeout(value); got != want {
			t.Errorf("%q: got %v, want %v", value, got, want)
		}
	}
}
