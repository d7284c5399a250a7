package membership

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/memberlist"

	"ringside/internal/rig"
)

// forwarder stands for a NAT: what comes to its address, by UDP or TCP, goes to another one.
type forwarder struct {
	udp     *net.UDPConn
	tcp     *rig.Relay
	to      atomic.Pointer[string]
	packets atomic.Int64
	streams atomic.Int64
}

func forward(t *testing.T) *forwarder {
	t.Helper()
	f := &forwarder{}
	count := func() (_, _ rig.Copier) {
		f.streams.Add(1)
		return nil, nil
	}
	var err error
	for range 10 { // the kernel chooses a port that is free for TCP, but may not be for UDP
		f.tcp = rig.NewRelay(t, "", count)
		if f.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(f.addr()))); err == nil {
			break
		}
	}
	rig.Must(t, err)
	var passing sync.WaitGroup
	passing.Go(f.passPackets)
	t.Cleanup(func() {
		_ = f.udp.Close()
		passing.Wait()
	})
	return f
}

func (f *forwarder) addr() string { return f.tcp.Addr() }

func (f *forwarder) passPackets() {
	b := make([]byte, 1<<16)
	for {
		n, _, err := f.udp.ReadFromUDPAddrPort(b)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		to := f.to.Load()
		if err != nil || to == nil {
			continue
		}
		f.packets.Add(1)
		_, _ = f.udp.WriteToUDPAddrPort(b[:n], netip.MustParseAddrPort(*to))
	}
}

// A sidecar that its peers reach at another address than it listens on.
func TestAdvertise(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	nat := forward(t)
	a := prepare(t, "a", realSockets, func(_ *node, c *Config) { c.Advertise = nat.addr() })
	var listening string
	a.tune = func(c *memberlist.Config) { listening = fmt.Sprint("127.0.0.1:", c.BindPort) }
	<-a.run().Ready()
	nat.tcp.MoveTo(listening)
	nat.to.Store(&listening)
	if a.Addr() != nat.addr() || listening == nat.addr() {
		t.Fatalf("a gives peers %s and listens on %s; the advertised address is %s", a.Addr(), listening, nat.addr())
	}
	b := start(t, "b", realSockets, seeds(a.Addr()))
	c := start(t, "c", realSockets, seeds(b.Addr())) // knows a's address from b alone
	b.has([]byte("topology"), Hint{Epoch: 3, Digest: "d"})
	rig.Await(t, "a is known by its advertised address, and has the topology", func() bool {
		atB, _ := b.member("a")
		atC, _ := c.member("a")
		return atB.State == Alive && atC.State == Alive && atB.Addr == nat.addr() && atC.Addr == nat.addr() && string(a.got("b")) == "topology"
	})
	packets := nat.packets.Load()
	rig.Await(t, "probes go there too", func() bool { return nat.packets.Load() > packets+20 })
	if !b.sees("a", Alive) || !c.sees("a", Alive) || nat.streams.Load() == 0 {
		t.Errorf("%d streams; b knows %v, c %v", nat.streams.Load(), b.Members(), c.Members())
	}
}
