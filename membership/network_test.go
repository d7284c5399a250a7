package membership

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// inVirtualTime runs a test whose nodes have memorySockets. It fails if they leave a goroutine.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Hour) }) // memberlist's probes and suspicions outlive its Shutdown
		test(t)
	})
}

// latency is how long a packet or a dial takes.
const latency = time.Millisecond

// All tests share the addresses. Ports are handed out in turn, so no test reaches the nodes of another.
var (
	listeners sync.Map // of *memorySockets, by address
	lastPort  atomic.Uint32
)

// memorySockets are one node's sockets on a network in memory.
type memorySockets struct {
	addr    *net.UDPAddr
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}

	cut     atomic.Bool                     // nothing goes out
	blocked atomic.Pointer[map[string]bool] // nothing goes to these addresses
	dials   atomic.Int32
}

func (s *memorySockets) open(bind string, port int, _ *log.Logger) (sockets, error) {
	if port == 0 {
		port = 10000 + int(lastPort.Add(1)%50000)
	}
	s.addr = &net.UDPAddr{IP: net.ParseIP(bind), Port: port}
	s.packets, s.streams, s.closed = make(chan *memberlist.Packet), make(chan net.Conn), make(chan struct{})
	if _, taken := listeners.LoadOrStore(s.addr.String(), s); taken {
		return nil, errors.New("address already in use")
	}
	return s, nil
}

func (s *memorySockets) Shutdown() error {
	if listeners.CompareAndDelete(s.addr.String(), s) {
		close(s.closed)
	}
	return nil
}

func (s *memorySockets) GetAutoBindPort() int                { return s.addr.Port }
func (s *memorySockets) PacketCh() <-chan *memberlist.Packet { return s.packets }
func (s *memorySockets) StreamCh() <-chan net.Conn           { return s.streams }

func (s *memorySockets) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return net.ParseIP(ip).To4(), port, nil
}

// route returns the sockets at addr, or nil if they cannot be reached.
func (s *memorySockets) route(addr string) *memorySockets {
	peer, found := listeners.Load(addr)
	if blocked := s.blocked.Load(); !found || s.cut.Load() || blocked != nil && (*blocked)[addr] {
		return nil
	}
	return peer.(*memorySockets)
}

func (s *memorySockets) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if peer := s.route(to.Addr); peer != nil {
		packet := &memberlist.Packet{Buf: bytes.Clone(b), From: s.addr, Timestamp: time.Now().Add(latency)}
		time.AfterFunc(latency, func() {
			select {
			case peer.packets <- packet:
			case <-peer.closed:
			}
		})
	}
	return time.Now(), nil
}

func (s *memorySockets) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	s.dials.Add(1)
	time.Sleep(latency)
	if peer := s.route(addr); peer != nil {
		ours, theirs := net.Pipe()
		select {
		case peer.streams <- theirs:
			return ours, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-peer.closed:
		}
	}
	return nil, errors.New("connection refused")
}
