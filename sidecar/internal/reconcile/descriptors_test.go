package reconcile

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// failingWatcher fails every probe with one error.
type failingWatcher struct{ err error }

func (w failingWatcher) Look(context.Context) (cache.Health, error) { return cache.Health{}, w.err }
func (failingWatcher) Facts() (cache.Facts, bool)                   { return cache.Facts{}, false }
func (failingWatcher) Close()                                       {}

// Guards P9: a sidecar that has run out of descriptors must not have a healthy server given up and emptied.
func TestALackOfDescriptorsSaysNothingOfAServer(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, RunID: "r1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	dial := func(cause error) error {
		return &cache.ServerError{Server: "c1", Err: &net.OpError{Op: "dial", Err: cause}}
	}
	for name, test := range map[string]struct {
		err   error
		fails bool
	}{
		"the process": {dial(os.NewSyscallError("socket", syscall.EMFILE)), false},
		"the machine": {dial(os.NewSyscallError("socket", syscall.ENFILE)), false},
		"a look-up":   {dial(&net.DNSError{Err: "dial udp: socket: too many open files"}), false},
		"a refusal":   {dial(os.NewSyscallError("connect", syscall.ECONNREFUSED)), true},
	} {
		r := &record{}
		now := replayProbes(r, "w", true)
		for range 100 {
			r.update(probe{due: now, began: now, ended: now, err: test.err}, true)
			now = now.Add(ProbeInterval)
		}
		if s := r.status(now); s.against != test.fails || s.alive == test.fails {
			t.Errorf("%s: votes against it %v, alive %v", name, s.against, s.alive)
		}
		timeout := now.Add(r.probeTimeout())
		r.update(probe{due: now, began: now, ended: timeout, err: os.ErrDeadlineExceeded}, true)
		if s := r.status(timeout); !test.fails && (s.against || !s.alive) {
			t.Errorf("%s: the time without probes counts as the server's silence", name)
		}
		p := &Prober{
			Health:     NewHealth(time.Second),
			ProberDeps: ProberDeps{Watch: func(string) Watcher { return failingWatcher{test.err} }},
		}
		if still, _ := p.stillFailing(t.Context(), top, []string{"c1"}); (len(still) > 0) != test.fails {
			t.Errorf("%s: still failing: %v", name, still)
		}
	}
}
