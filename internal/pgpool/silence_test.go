package pgpool

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAPunctualProbeWithoutAnAnswerIsSilence(t *testing.T) {
	for name, c := range map[string]struct {
		takes    time.Duration
		err      error
		advanced bool
		want     bool
	}{
		"an answer":               {takes: time.Second},
		"a refusal":               {err: syscall.ECONNREFUSED},
		"a timeout":               {takes: lastProbeTimeout, err: os.ErrDeadlineExceeded, want: true},
		"no route":                {err: syscall.EHOSTUNREACH, want: true},
		"the session advances":    {takes: lastProbeTimeout, err: os.ErrDeadlineExceeded, advanced: true},
		"this process was paused": {takes: lastProbeTimeout + 2*probeEvery, err: os.ErrDeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			end, _ := net.Pipe()
			conn := &probedConn{Conn: end, ctx: t.Context()}
			conn.advanced.Store(c.advanced)
			probe := func(context.Context, net.Addr) error {
				time.Sleep(c.takes)
				return c.err
			}
			if got := conn.unanswered(probe, lastProbeTimeout); got != c.want {
				t.Errorf("%s: unanswered = %v, want %v", name, got, c.want)
			}
		})
	}
}

// If the catalog is on the silent server, no permit is to be had, and no attempt to connect ever reaches that server.
func TestAServerIsFoundSilentBeforeTheFirstSession(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts, as it does for a frozen server
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	busy := func(context.Context, string, int) (func(), bool) { return nil, false }
	m := NewMonitor(newPool(t, "postgres://ringside@"+l.Addr().String()+"/app", Config{Budget: 4, Semaphore: busy}))
	defer m.Release()
	if err := m.Reserve(t.Context()); !m.Silent(t.Context(), err) {
		t.Errorf("the server does not count as silent after: %v", err)
	}
}
