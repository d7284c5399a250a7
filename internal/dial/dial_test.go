package dial

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

const (
	ms                 = time.Millisecond
	connectTimeout     = 500 * ms
	ipA, ipB, ipC, ipD = "127.0.0.1", "127.0.0.2", "127.0.0.3", "::1"
)

// network has a script for each address, with a letter for each attempt: 'a' accepts, 's' accepts after 300 ms whatever
// the caller does, 'r' refuses. Any other attempt is lost.
type network struct {
	mu      sync.Mutex
	scripts map[string]string
	open    int
}

type fakeConn struct {
	net.Conn
	ip string
	of *network
}

func (c fakeConn) Close() error {
	c.of.count(-1)
	return nil
}

func (n *network) count(opened int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open += opened
}

func (n *network) connect(ctx context.Context, addr string) (net.Conn, error) {
	ip := Host(addr)
	n.mu.Lock()
	script := n.scripts[ip] + "-"
	n.scripts[ip] = script[1:]
	n.mu.Unlock()
	switch script[0] {
	case 'r':
		return nil, syscall.ECONNREFUSED
	case 's':
		time.Sleep(300 * ms)
	case '-':
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n.count(1)
	return fakeConn{ip: ip, of: n}, nil
}

func (n *network) dial(known *names) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	return dialer{known, n.connect}.dial(ctx, "server:1")
}

func TestEveryAddressIsTriedAndALostSYNIsMadeUpFor(t *testing.T) {
	for _, c := range []struct {
		name    string
		scripts []string
		want    string
		err     error
		took    time.Duration
	}{
		{"at once", []string{"a"}, ipA, nil, 0},
		{"one SYN is lost", []string{"-a"}, ipA, nil, 125 * ms},
		{"three are lost", []string{"---a"}, ipA, nil, 375 * ms},
		{"two attempts succeed", []string{"sa"}, ipA, nil, 300 * ms},
		{"a distant server", []string{"s"}, ipA, nil, 300 * ms},
		{"a dead server takes only the timeout", []string{""}, "", context.DeadlineExceeded, connectTimeout},
		{"a refusal is final", []string{"ra"}, "", syscall.ECONNREFUSED, 0},
		{"the first address refuses", []string{"r", "a"}, ipB, nil, 0},
		{"only the last answers", []string{"", "", "", "a"}, ipD, nil, 3 * (connectTimeout / 7)},
		{"the silent one may be alive", []string{"r", ""}, "", context.DeadlineExceeded, connectTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			ips := []string{ipA, ipB, ipC, ipD}[:len(c.scripts)]
			n := &network{scripts: map[string]string{}}
			for i, ip := range ips {
				n.scripts[ip] = c.scripts[i]
			}
			began, got := time.Now(), ""
			conn, err := n.dial(&names{resolve: answer(0, nil, ips...)})
			if err == nil {
				got = conn.(fakeConn).ip
				rig.Must(t, conn.Close())
			}
			if took := time.Since(began); got != c.want || !errors.Is(err, c.err) || took != c.took || n.open != 0 {
				t.Errorf("%s: %q, %v after %v, with %d left open", c.name, got, err, took, n.open)
			}
		})
	}
}

func TestAFailureNamesTheResolversPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, known := &network{scripts: map[string]string{ipA: "rr"}}, &names{resolve: answer(time.Second, nil, ipA)}
		if _, err := n.dial(known); !isDNS(err) || !os.IsTimeout(err) {
			t.Errorf("without an answer: %v", err)
		}
		time.Sleep(time.Second)
		known.resolve = answer(0, nil, ipA)
		if _, err := n.dial(known); isDNS(err) || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("with a fresh answer: %v", err)
		}
		known.resolve = answer(0, errDenied)
		if _, err := n.dial(known); !isDNS(err) || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("with an old answer: %v", err)
		}
	})
}
