package pgpool

import (
	"context"
	"sync"
	"sync/atomic"
)

// origin.Fleet.Clients makes the methods of Clients a part of the API of 47d60c7. These serve such programs, through
// one Claimant. ringside itself does not use them.

// Allowance is a Grant as 47d60c7 has it.
type Allowance struct {
	Open   int // the caller may open a session while it holds fewer
	Keep   int
	Denied bool
	Yield  bool // always false: Keep says when to yield
	Evict  int  // always 0: no session in use is given up
	Server string
}

type soleClaimant struct {
	*Claimant
	notify  atomic.Pointer[func()]
	opening sync.Mutex // a Claimant opens one session at a time
}

func (c *Clients) sole() *soleClaimant {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released == nil {
		s := &soleClaimant{}
		s.Claimant, c.released = c.NewClaimant(func() {
			if notify := s.notify.Load(); notify != nil && *notify != nil {
				(*notify)()
			}
		}), s
	}
	return c.released
}

// Report is Claimant.Report, with the argument of NewClaimant.
func (c *Clients) Report(u Usage, notify func()) (Allowance, error) {
	s := c.sole()
	s.notify.Store(&notify)
	g, err := s.Report(u)
	a := Allowance{Keep: g.Keep, Denied: g.Denied, Server: g.Server}
	if g.Open {
		a.Open = u.Held + 1
	}
	return a, err
}

// Open is Claimant.Open.
func (c *Clients) Open(ctx context.Context, login Login) (*ClientSession, error) {
	s := c.sole()
	s.opening.Lock()
	defer s.opening.Unlock()
	return s.Open(ctx, login)
}

// LostSlot reports whether s has lost its slot or must leave it, which Reusable covers too.
func (c *Clients) LostSlot(s *ClientSession) bool { return s.retired.Load() }

// SetSidecars is Pool.SetFleet for n sidecars with the SQL port.
func (c *Clients) SetSidecars(n int) { c.pool.SetFleet(Fleet{Sidecars: n, SQL: n}) }
