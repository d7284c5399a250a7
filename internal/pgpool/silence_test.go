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
