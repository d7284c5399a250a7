package servers

import (
	"math/rand/v2"
	"net"
	"strconv"
	"testing"
)

// No other test package uses this range. With childproc.FreePort a test could get the port of a server that another
// test has killed, and the sidecars of that one would then meet a stranger.
const (
	firstPort  = 15000
	blockSize  = 30
	blockCount = 33
)

// A portBlock hands out the ports of one test. A listener on its first port keeps other tests and processes away.
type portBlock struct {
	t         *testing.T
	last, end int
}

func reservePorts(t *testing.T) *portBlock {
	t.Helper()
	for _, i := range rand.Perm(blockCount) {
		base := firstPort + i*blockSize
		if l, err := net.Listen("tcp", loopback(base)); err == nil {
			t.Cleanup(func() { _ = l.Close() }) // it has accepted nothing
			return &portBlock{t: t, last: base, end: base + blockSize}
		}
	}
	t.Fatalf("all %d blocks of ports from %d on are taken", blockCount, firstPort)
	return nil
}

// next returns a port on which nothing listens.
func (b *portBlock) next() int {
	b.t.Helper()
	for b.last++; b.last < b.end; b.last++ {
		if l, err := net.Listen("tcp", loopback(b.last)); err == nil {
			_ = l.Close() // it has accepted nothing
			return b.last
		}
	}
	b.t.Fatalf("the test needs more than %d ports", blockSize-1)
	return 0
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
