package relay

import (
	"io"
	"net"
	"sync"
	"time"
)

// A Direction is one half of a connection.
type Direction int

// The directions.
const (
	ToServer Direction = iota
	ToClient
)

// A Copier passes one direction of one connection on, and may read, change or delay what passes. It returns nil at the
// end of src. An error ends both directions. dst is the connection itself, which the copier may close.
type Copier func(dst io.Writer, src io.Reader) error

// A Tap returns the copiers of a new connection. A nil copier passes everything unchanged.
type Tap func() (toServer, toClient Copier)

// A Relay is a TCP path to a server. What it holds back arrives late, even after the sender has given up, as on a
// network. Any goroutine may call its methods.
type Relay struct {
	listener net.Listener
	tap      Tap
	running  sync.WaitGroup

	mu       sync.Mutex // guards the following
	changed  sync.Cond  // of held
	target   string
	refusing bool
	held     [2]bool // by Direction
	delay    time.Duration
	conns    map[net.Conn]struct{}
}

// Listen returns a relay to the host:port target, which the caller must close. tap may be nil.
func Listen(target string, tap Tap) (*Relay, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &Relay{listener: listener, tap: tap, target: target, conns: map[net.Conn]struct{}{}}
	r.changed.L = &r.mu
	r.running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			r.running.Go(func() { r.serve(client) })
		}
	})
	return r, nil
}

// Close ends all connections, and waits for their copiers.
func (r *Relay) Close() {
	_ = r.listener.Close() // Accept reports it
	r.Refuse()
	r.change(func() { r.held = [2]bool{} })
	r.running.Wait()
}

// Addr is the host:port to connect to.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// MoveTo leads new connections to another server. The present ones stay, as they do when DNS changes.
func (r *Relay) MoveTo(target string) { r.change(func() { r.target = target }) }

// Hold holds back what goes in these directions, until Heal.
func (r *Relay) Hold(directions ...Direction) {
	r.change(func() {
		for _, d := range directions {
			r.held[d] = true
		}
	})
}

// Delay makes each direction take longer by d, until Heal.
func (r *Relay) Delay(d time.Duration) { r.change(func() { r.delay = d }) }

// Refuse ends the present connections, and each new one until Heal.
func (r *Relay) Refuse() {
	r.change(func() { r.refusing = true })
	r.Cut()
}

// Cut ends the present connections. Nothing passes through them after it has returned.
func (r *Relay) Cut() {
	r.change(func() {
		for conn := range r.conns {
			_ = conn.Close() // its copier reports it
		}
	})
}

// Heal lets everything pass again, also what was held back.
func (r *Relay) Heal() { r.change(func() { r.refusing, r.held, r.delay = false, [2]bool{}, 0 }) }

func (r *Relay) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	r.changed.Broadcast()
}

// track lets Cut find a connection. It returns the server's address, and false if the relay refuses.
func (r *Relay) track(conn net.Conn) (target string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns[conn] = struct{}{}
	return r.target, !r.refusing
}

func (r *Relay) drop(conn net.Conn) {
	r.change(func() { delete(r.conns, conn) })
	_ = conn.Close() // the peer sees the end
}

func (r *Relay) serve(client net.Conn) {
	defer r.drop(client)
	target, ok := r.track(client)
	if !ok {
		return
	}
	r.pass(ToServer)
	server, err := net.DialTimeout("tcp", target, 5*time.Second)
	if err != nil {
		return
	}
	defer r.drop(server)
	if _, ok := r.track(server); !ok {
		return
	}
	var toServer, toClient Copier
	if r.tap != nil {
		toServer, toClient = r.tap()
	}
	var back sync.WaitGroup
	back.Go(func() { r.copy(client, server, ToClient, toClient) })
	r.copy(server, client, ToServer, toServer)
	back.Wait()
}

func (r *Relay) copy(dst, src net.Conn, d Direction, copier Copier) {
	if copier == nil {
		copier = Observe(func([]byte) error { return nil })
	}
	if err := copier(dst, gatedReader{r, src, d}); err != nil {
		_, _ = dst.Close(), src.Close() // the peers see the end
		return
	}
	_ = dst.(*net.TCPConn).CloseWrite() // Cut may have closed it
}

// pass waits until data may go in a direction.
func (r *Relay) pass(d Direction) {
	r.mu.Lock()
	delay := r.delay
	r.mu.Unlock()
	time.Sleep(delay)
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.held[d] {
		r.changed.Wait()
	}
}

// A gatedReader hands over what it has read only when the relay lets it pass.
type gatedReader struct {
	relay     *Relay
	src       io.Reader
	direction Direction
}

func (g gatedReader) Read(p []byte) (int, error) {
	defer g.relay.pass(g.direction)
	return g.src.Read(p)
}

// Observe returns a Copier that calls before with each chunk. If before fails, the connection ends without the chunk.
func Observe(before func(chunk []byte) error) Copier {
	return func(dst io.Writer, src io.Reader) error {
		_, err := io.Copy(io.MultiWriter(observer(before), dst), src)
		return err
	}
}

type observer func(chunk []byte) error

func (o observer) Write(p []byte) (int, error) { return len(p), o(p) }
