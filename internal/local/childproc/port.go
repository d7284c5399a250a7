package childproc

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// Ports are drawn from below the range that Linux and macOS give to outgoing connections, so that a server which is
// down for a while does not find its port taken by somebody's client when it returns.
const (
	firstPort  = 20000
	blockSize  = 100
	blockCount = 120
	// maxBlocks is how many blocks a process keeps reserved. Beyond that it gives up its oldest.
	maxBlocks = 15
)

// portBlocks hands out the ports of blocks that this process has reserved. A listener on a block's first port is the
// reservation.
type portBlocks struct {
	mu           sync.Mutex
	reservations []net.Listener // oldest first
	next, end    int            // what is left of the newest block
}

// ports is global because the reservations belong to the process.
var ports portBlocks

// FreePort returns a TCP port of 127.0.0.1 on which nothing listens now. No other caller, in this process or another,
// gets it until this process has ended or has drawn some 1,400 more, so a server may start late or restart on it.
// A program that does not use FreePort may still take it. Safe for concurrent use.
func FreePort() (int, error) {
	ports.mu.Lock()
	defer ports.mu.Unlock()
	for range blockCount * blockSize {
		if ports.next == ports.end {
			if err := ports.reserve(); err != nil {
				return 0, err
			}
		}
		port := ports.next
		ports.next++
		if l, err := listen(port); err == nil {
			return port, l.Close()
		}
	}
	return 0, fmt.Errorf("no free port of 127.0.0.1 from %d on", firstPort)
}

func (p *portBlocks) reserve() (err error) {
	for _, i := range rand.Perm(blockCount) {
		base := firstPort + i*blockSize
		var l net.Listener
		if l, err = listen(base); err != nil {
			continue
		}
		p.reservations, p.next, p.end = append(p.reservations, l), base+1, base+blockSize
		if len(p.reservations) > maxBlocks {
			_ = p.reservations[0].Close() // it has accepted nothing
			p.reservations = p.reservations[1:]
		}
		return nil
	}
	return fmt.Errorf("no free block of ports of 127.0.0.1 from %d on: %w", firstPort, err)
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
}
