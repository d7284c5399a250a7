package reconcile

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/topology"
)

// Guards P9: however long a fault on the sidecar's side lasts, it takes only the copies of rows off a server.
func TestAnOwnFaultNeverGivesAServerUp(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, RunID: "r1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	dial := func(cause error) error { return &net.OpError{Op: "dial", Err: cause} }
	for name, test := range map[string]struct {
		err  error
		dead bool
	}{
		"an unknown name":          {dial(&net.DNSError{IsNotFound: true}), false},
		"a silent name server":     {dial(&net.DNSError{IsTimeout: true}), false},
		"no route":                 {dial(syscall.ENETUNREACH), false},
		"no local port":            {dial(syscall.EADDRNOTAVAIL), false},
		"the local firewall":       {dial(syscall.EPERM), false},
		"an untrusted certificate": {&tls.CertificateVerificationError{Err: errors.New("expired")}, false},
		"a refused certificate":    {&net.OpError{Op: "remote error", Err: errors.New("expired")}, false},
		"a refused connection":     {dial(syscall.ECONNREFUSED), true},
		"silence":                  {dial(os.ErrDeadlineExceeded), true},
	} {
		t.Run(name, func(t *testing.T) {
			r, failure := &record{}, &cache.ServerError{Server: "c1", Err: test.err}
			now := replayProbes(r, "w", true)
			fail := func(times int, err error) Status {
				for range times {
					began := now
					now = now.Add(r.probeTimeout())
					r.update(probe{due: began, began: began, ended: now, err: err}, true)
				}
				return r.status(now)
			}
			s := fail(100, failure)
			if gone := s.gone(top, &top.Caches[0]); !s.against || gone != test.dead {
				t.Errorf("votes against it %v, gone %v", s.against, gone)
			}
			votes := append(ownRemarks(map[string]Status{"c1": s}), "c1")
			tally := countVotes([]membership.Member{
				{Name: "a", State: membership.Alive, Votes: votes},
				{Name: "b", State: membership.Alive, Votes: []string{"c1"}},
				{Name: "c", State: membership.Alive},
			}, now, 0)
			if !tally.majority("c1") || tally.mayGiveUp("c1") != test.dead {
				t.Errorf("with the votes %q, another sidecar may give it up: %v", votes, tally.mayGiveUp("c1"))
			}
			if s = fail(1, os.ErrDeadlineExceeded); s.gone(top, &top.Caches[0]) != test.dead {
				t.Error("the time of the fault counts as the server's silence")
			}

			if test.dead {
				return
			}
			fail(voteFailures, syscall.ECONNREFUSED)
			p := &Prober{Health: NewHealth(time.Second)}
			p.records["c1"] = r
			p.Watch = func(string) Watcher { return failingWatcher{failure} }
			if _, dead := p.stillFailing(t.Context(), top, []string{"c1"}); len(dead) > 0 {
				t.Error("the fault confirms the server's death")
			}
		})
	}
}
