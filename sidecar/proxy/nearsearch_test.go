package proxy

import (
	"bytes"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3 for near prefixes on two real proxies, where cache.TestSearchOfNearPrefixes has a model. In every order of
// reads (r), a write through the other proxy (w), deliveries on the tracking connection (d) and its end (x), a read has
// the last acknowledged write.
func TestNoOrderOfStepsServesAStaleNearKey(t *testing.T) {
	t.Parallel()
	const lease = 30 * time.Millisecond
	reading, writing := withNear(t, 1, lease, nil), withNear(t, 1, lease, nil)
	link := &heldLink{}
	path := rig.NewRelay(t, writing.caches[0].Addr(), link.tap)
	reading.readdress("c1", path.Addr(), writing.holder.Current().Caches[0].RunID)
	reader, writer := reading.dial(), writing.dial()
	version := 0
	write := func() {
		version++
		writer.want("SET flags:a "+strconv.Itoa(version), replyOK)
	}
	write()
	for _, order := range append(rig.Interleavings("rr", "w", "dd"), rig.Interleavings("r", "w", "dx")...) {
		read := func() {
			if got := reader.do("GET flags:a"); got != bulk(strconv.Itoa(version)) {
				t.Fatalf("in the order %s, GET gives %q after %d was acknowledged", order, got, version)
			}
		}
		readUntilNear := func() {
			before := reading.nearHits()
			rig.Await(t, "a near hit", func() bool {
				for range 5 { // the lease ends between two polls
					read()
				}
				return reading.nearHits() > before
			})
		}
		readUntilNear()
		link.hold()
		time.Sleep(lease / 2) // the next read asks for a renewal
		steps := map[rune]func(){'r': read, 'w': write, 'd': link.deliverOne, 'x': link.cut}
		for _, step := range order + "r" {
			steps[step]()
			reader.want("PING", "+PONG\r\n") // the loop has had a turn
		}
		link.release()
		readUntilNear()
	}
}

// A heldLink can hold back what a cache server sends on a tracking connection. Other connections pass.
type heldLink struct {
	mu      sync.Mutex // guards the following
	proxy   io.WriteCloser
	holding bool
	held    []byte
}

func (l *heldLink) tap() (toServer, toClient rig.Copier) {
	var tracks atomic.Bool
	toServer = rig.Observe(func(chunk []byte) error {
		tracks.CompareAndSwap(false, bytes.Contains(chunk, trackingOn))
		return nil
	})
	return toServer, func(dst io.Writer, src io.Reader) error {
		return rig.Observe(func(chunk []byte) (err error) {
			if tracks.Load() {
				l.receive(dst.(io.WriteCloser), chunk)
			} else {
				_, err = dst.Write(chunk)
			}
			return err
		})(io.Discard, src)
	}
}

func (l *heldLink) receive(proxy io.WriteCloser, chunk []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := proxy.Write(nil); err != nil {
		return // cut has closed it
	}
	l.proxy = proxy
	l.held = append(l.held, chunk...)
	if !l.holding {
		l.deliver(len(l.held))
	}
}

func (l *heldLink) deliver(n int) {
	_, _ = l.proxy.Write(l.held[:n]) // cut may have closed it
	l.held = l.held[n:]
}

func (l *heldLink) hold() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holding = true
}

// deliverOne delivers the replies that come before an invalidation, or else all that is held.
func (l *heldLink) deliverOne() {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := bytes.Index(l.held, []byte(">2\r\n"))
	if n <= 0 {
		n = len(l.held)
	}
	l.deliver(n)
}

func (l *heldLink) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.proxy.Close() // the proxy sees the end
	l.held = nil
}

func (l *heldLink) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holding = false
	l.deliver(len(l.held))
}
