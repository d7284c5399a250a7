//go:build failpoint

package failpoint

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// look is how often the file is looked at.
const look = 5 * time.Millisecond

// orders are Orders that are carried out.
type orders struct {
	Orders
	passed map[Point]*atomic.Int64
}

// book is where the present orders are.
type book struct {
	mu  sync.RWMutex // guards the following; held by who looks up what is to be done at a point, until that has begun
	now *orders
}

func (b *book) present() *orders {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.now
}

func (b *book) replace(o *orders) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now = o
}

var open = sync.OnceValue(follow)

// follow reads the file, and goes on reading it for as long as the program runs.
func follow() *book {
	b := &book{now: &orders{}}
	path := os.Getenv(Environment)
	if path == "" {
		return b
	}
	last := b.read(path, nil)
	go func() {
		for range time.Tick(look) {
			last = b.read(path, last)
		}
	}()
	return b
}

func (b *book) read(path string, last os.FileInfo) os.FileInfo {
	info, err := os.Stat(path)
	if err == nil && last != nil && os.SameFile(info, last) && info.ModTime().Equal(last.ModTime()) {
		return last
	}
	var text []byte
	if err == nil {
		text, err = os.ReadFile(path)
	}
	o := &orders{passed: map[Point]*atomic.Int64{}}
	if err == nil {
		err = json.Unmarshal(text, &o.Orders)
	}
	if err != nil {
		panic(fmt.Sprintf("%s: %v", Environment, err))
	}
	for p := range o.At {
		o.passed[p] = &atomic.Int64{}
	}
	b.replace(o)
	if o.Number > 0 {
		if err := os.WriteFile(path+Seen, []byte(strconv.Itoa(o.Number)), 0o600); err != nil {
			panic(fmt.Sprintf("%s: %v", Environment, err))
		}
	}
	return info
}

// At is a point. Any goroutine may pass it.
func At(p Point) {
	b := open()
	if o := b.present(); o.At[p].Hold {
		b.hold(p, o)
		return
	}
	time.Sleep(b.at(p))
}

// hold waits at a point for as long as o are the present orders.
func (b *book) hold(p Point, o *orders) {
	if o.passed[p].Add(1) <= int64(o.At[p].After) {
		return
	}
	if err := os.WriteFile(os.Getenv(Environment)+Held, []byte(p), 0o600); err != nil {
		panic(fmt.Sprintf("%s: %v", Environment, err))
	}
	for b.present() == o {
		time.Sleep(look)
	}
}

// at kills the program, or returns how long to wait. Once other orders are there, nobody dies by the earlier ones any more.
func (b *book) at(p Point) time.Duration {
	b.mu.RLock()
	defer b.mu.RUnlock()
	order, ok := b.now.At[p]
	switch {
	case order.Panic:
		if b.now.passed[p].Add(1) == int64(order.After)+1 {
			panic(Injected + string(p))
		}
		return 0
	case !ok || order.Hold || b.now.passed[p].Add(1) <= int64(order.After):
		return 0
	case order.Sleep > 0:
		return time.Duration(order.Sleep) * time.Millisecond
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

// Without reports whether a rule is to be left out.
func Without(r Rule) bool { return slices.Contains(open().present().Without, r) }

// Route returns the address to connect to instead of addr.
func Route(addr string) string {
	if other, ok := open().present().Routes[addr]; ok {
		return other
	}
	return addr
}

// Dial is what a client dials with instead of dial.
func Dial(dial func(ctx context.Context, network, addr string) (net.Conn, error)) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		return dial(ctx, network, Route(addr))
	}
}

// NoPeers reports whether gossip is to reach nobody.
func NoPeers() bool { return open().present().NoPeers }
