package proxy

import (
	"fmt"
	"math"

	"ringside/internal/evloop"
)

// Descriptors is the budget of file descriptors. Clients and their private connections to cache servers share what the
// rest of the process leaves, so that no number of clients keeps it from reaching its servers.
type Descriptors struct {
	Limit      int // of the process
	Reserve    int // the most that the process needs apart from clients and their private connections
	PerPrivate int // what one private connection takes; at least 1
	Lendable   int // the most that clients of another port ask of Borrow
}

var unlimitedDescriptors = Descriptors{Limit: math.MaxInt32, PerPrivate: 1}

// maxLingering bounds the refused connections that stay open until their peers have read the error.
const maxLingering = 8

// forClients returns how many descriptors clients and private connections have together. The reserve is a worst case
// that a sidecar seldom reaches, so it gets at most half of a limit that is too low.
func (d *Descriptors) forClients() int { return d.Limit - min(d.Reserve+maxLingering, d.Limit/2) }

// clients returns how many clients fit. Up to a quarter is held back for private connections, without which admitted
// clients could not block or WATCH.
func (d *Descriptors) clients(c *Config) int {
	return min(c.MaxClients, d.forClients()-d.heldBack(c))
}

func (d *Descriptors) heldBack(c *Config) int { return min(d.forPrivates(c), d.forClients()/4) }

// forPrivates returns how many descriptors the private connections can take at most. A client has one at a time.
func (d *Descriptors) forPrivates(c *Config) int {
	return min(c.PrivateUpstreams, c.MaxClients) * d.PerPrivate
}

// needed returns a limit under which only c restricts clients and private connections.
func (d *Descriptors) needed(c *Config) int {
	return d.Reserve + maxLingering + c.MaxClients + d.forPrivates(c) + d.Lendable
}

// SetDescriptors gives the server a budget, and logs a warning if MaxClients does not fit into it. Clients that are
// connected stay. Without a budget only MaxClients counts. Any goroutine; one call at a time.
func (s *Server) SetDescriptors(d Descriptors) {
	if was := s.files.Swap(&d); was.clients(s.live()) != d.clients(s.live()) || was.Lendable != d.Lendable {
		s.warnOfDescriptors()
	}
}

func (s *Server) warnOfDescriptors() {
	d, c := s.files.Load(), s.live()
	if fit := d.clients(c); fit < c.MaxClients {
		const cure = "raise it to %d (ulimit -n, or LimitNOFILE in systemd) and restart, or lower redis.max_clients"
		s.log.Warn(fmt.Sprintf("the limit of open files is too low for redis.max_clients: "+cure, d.needed(c)),
			"limit", d.Limit, "max_clients", c.MaxClients, "admitted", fit)
	} else if d.Lendable > 0 && d.needed(c) > d.Limit {
		const cure = "raise it to %d (ulimit -n, or LimitNOFILE in systemd) and restart, or lower one of them"
		s.log.Warn(fmt.Sprintf("the limit of open files is too low for redis.max_clients and postgres.max_clients "+
			"together: "+cure, d.needed(c)), "limit", d.Limit)
	}
}

// Borrow takes n descriptors from the budget for a client of another port, and reports whether there was room. Like
// this server's own clients, it leaves what is held back for private connections. Any goroutine.
func (s *Server) Borrow(n int) bool {
	d := s.files.Load()
	privates := max(d.heldBack(s.live()), int(s.privates.Load())*d.PerPrivate)
	if int(s.lent.Add(int64(n))+s.clients.Load())+privates > d.forClients() {
		s.Return(n)
		return false
	}
	return true
}

// Return gives back what Borrow has taken. Any goroutine.
func (s *Server) Return(n int) { s.lent.Add(-int64(n)) }

// maxClients returns how many clients are admitted: MaxClients, or as many as fit into the budget.
func (s *Server) maxClients() int { return s.files.Load().clients(s.live()) }

// maxPrivates returns how many private connections may exist beside the clients that are connected now.
func (s *Server) maxPrivates() int {
	d := s.files.Load()
	return min(s.live().PrivateUpstreams, max(0, d.forClients()-int(s.clients.Load()+s.lent.Load()))/d.PerPrivate)
}

// admitClient counts a new client if there is room for it. It runs on the first loop, which alone adds clients.
func (s *Server) admitClient() bool {
	d, clients := s.files.Load(), int(s.clients.Load())
	if clients >= s.maxClients() || clients+int(s.lent.Load())+int(s.privates.Load())*d.PerPrivate >= d.forClients() {
		return false
	}
	s.clients.Add(1)
	return true
}

var tooManyClients = []byte("-ERR max number of clients reached\r\n")

// refuseClient tells a client that there are too many. It runs on the first loop. In a burst it closes connections at
// once, as Redis does, because lingering ones would use up the reserve.
func (s *Server) refuseClient(a *evloop.Accepted) {
	s.refusedClients.Add(1)
	if s.lingering == maxLingering {
		a.Refuse(tooManyClients)
		return
	}
	_, _ = s.workers[0].loop.Adopt(a, turnedAway{s}) // after an error the client just sees the close
}

// turnedAway serves a refused connection until its peer has closed it, or for linger.
type turnedAway struct{ server *Server }

func (t turnedAway) OnOpen(c *evloop.Conn) {
	t.server.lingering++
	c.Write(tooManyClients)
	c.CloseAfterFlush(linger)
}
func (turnedAway) OnData(_ *evloop.Conn, in []byte) int { return len(in) }
func (turnedAway) OnDrain(*evloop.Conn)                 {}
func (turnedAway) OnEOF(*evloop.Conn)                   {}
func (t turnedAway) OnClose(*evloop.Conn, error)        { t.server.lingering-- }
