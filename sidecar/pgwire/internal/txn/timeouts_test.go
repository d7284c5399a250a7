package txn

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/sidecar/pgwire/internal/scripted"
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

// disconnectedClient records why it was disconnected.
type disconnectedClient struct {
	Frontend
	reason *pgconn.PgError
}

func (d *disconnectedClient) Disconnect(reason *pgconn.PgError) { d.reason = reason }

// No server could measure this limit, since the transaction has no session.
func TestTransactionTimeoutIsMeasuredForTheClient(t *testing.T) {
	loop, front := scripted.NewLoop(t), &disconnectedClient{}
	c := &Client{
		m: &Manager{deps: Deps{Runner: loop.Runner}}, front: front,
		startup: newSettings(map[string]string{"transaction_timeout": "10ms"}),
	}
	c.watchdog.c = c
	loop.Do(func() { c.Transaction() })
	loop.Await("the end of the client", func() bool { return front.reason == errLongTransaction })
}
