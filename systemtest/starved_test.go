package systemtest

import (
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards P3, P7 and P9 at default limits: a sidecar that gets only short slices of time must not take its own pauses
// for the servers' silence. It is the only sidecar, so its vote alone would remove a server. Requests may fail, but an
// open transaction must keep its session.
func TestAStarvedSidecarLosesNothing(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const (
		slice = 10 * time.Millisecond
		round = 12 * time.Second // longer than a server may be silent, and shorter than a client waits
	)
	c := own(t, func(o *localcluster.Options) { o.Sidecars, o.Config, o.Endpoint = 1, "", &localcluster.Endpoint{} })
	s := c.First()
	untouched, w := newPlainKeys(t, c, 1000), newWorkload(t, c, 2*think)
	c.awaitFollowers(t, s)
	c.awaitSettled(t)
	epoch := lookup(t, s, "user:1").Epoch
	client := rig.Connect(t, s.DSN()).PgConn()
	w.run()
	defer w.end()

	// Two pauses of 400 ms end just after a probe's timeout of 750 ms, so that the probe fails on time.
	const ms = time.Millisecond
	for _, pause := range []time.Duration{400 * ms, 300 * ms, 1000 * ms, 1500 * ms, round / 3, round} {
		rig.Must(t, client.Exec(t.Context(), "begin; select from users where id = 1").Close())
		for range round / pause {
			rig.Must(t, s.Signal(syscall.SIGSTOP))
			time.Sleep(pause)
			rig.Must(t, s.Signal(syscall.SIGCONT))
			time.Sleep(slice)
		}
		w.settle(t, time.Now())
		if now := lookup(t, s, "user:1").Epoch; now != epoch {
			t.Fatalf("with pauses of %v epoch %d became %d: %s", pause, epoch, now, s.Page("/changes"))
		}
		if err := client.Exec(t.Context(), "select from users where id = 1; commit").Close(); err != nil {
			t.Fatalf("with pauses of %v a transaction ended: %v", pause, err)
		}
	}

	w.end()
	for _, wrong := range w.wrong {
		t.Error(wrong)
	}
	w.readBack(t, c)
	untouched.check(t, "after the pauses")
}
