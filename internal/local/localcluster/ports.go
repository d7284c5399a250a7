package localcluster

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"

	"ringside/internal/local/childproc"
)

// portMap has the ports that a cluster with FreePorts has drawn.
type portMap struct {
	mu       sync.Mutex
	byOffset map[int]int
	err      error // of a draw; the next launch of a sidecar reports it
}

// port returns the port that stands at an offset from the base.
func (c *Cluster) port(offset int) int {
	if !c.o.FreePorts {
		return c.o.BasePort + offset
	}
	m := &c.ports
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byOffset == nil {
		m.byOffset = map[int]int{}
	}
	if m.byOffset[offset] == 0 && m.err == nil {
		m.byOffset[offset], m.err = childproc.FreePort()
	}
	return m.byOffset[offset]
}

func (m *portMap) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// ReserveBase finds a base from which every port of a cluster is free, below those of outgoing connections and of the
// demo. Until the caller closes the reservation, no other caller in any process gets that base. The reservation is a
// listener on the base port itself, which a cluster does not use. There is room for 5 sidecars and 9 servers of a kind.
func ReserveBase(o Options) (base int, reservation io.Closer, err error) {
	// Four small clusters fit into the gaps of one block of 500 ports.
	for _, i := range rand.Perm(16) {
		base := 7000 + 500*(i/4) + 10*(i%4)
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(base)))
		if err != nil {
			continue
		}
		if blockIsFree(base, o) {
			return base, l, nil
		}
		_ = l.Close() // it has accepted nothing
	}
	return 0, nil, errors.New("no free block of ports between 7000 and 9000")
}

func blockIsFree(base int, o Options) bool { return checkPorts(base, o, 4) == nil }

// checkPorts names the first port of the cluster, with room for more sidecars, on which it could not listen.
func checkPorts(base int, o Options, moreSidecars int) error {
	ports := []int{base + 350}
	for i := 1; i <= o.Sidecars+moreSidecars; i++ {
		ports = append(ports, base+i, base+100+i, base+200+i, base+450+i)
	}
	for i := 1; i <= o.Caches; i++ {
		ports = append(ports, base+300+i)
	}
	for i := 1; i <= o.Shards; i++ {
		ports = append(ports, base+400+i)
	}
	for _, p := range ports {
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(p))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			return err
		}
		_ = l.Close() // only looked whether it can be had
		u, err := net.ListenPacket("udp", addr)
		if err != nil {
			return err
		}
		_ = u.Close()
	}
	return nil
}
