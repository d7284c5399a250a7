package proxy

import (
	"net"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
)

// The limits of these tests, and how long a long value takes in pieces that come far more often.
const (
	trickleLimit = 4 * time.Second
	trickleFor   = 2 * trickleLimit
	trickleEach  = 50 * time.Millisecond
)

// trickle writes a text in pieces, which takes trickleFor.
func trickle(c net.Conn, text string) {
	const pieces = int(trickleFor / trickleEach)
	for i := range pieces {
		time.Sleep(trickleEach)
		if _, err := c.Write([]byte(text[len(text)*i/pieces : len(text)*(i+1)/pieces])); err != nil {
			return // the reader has ended it
		}
	}
}

// A server that sends a long reply in pieces is not silent, also where the reply is gathered first.
func TestLongReplyInPiecesIsNoSilence(t *testing.T) {
	rig.Slow(t)
	// Not parallel: the sender is in this process, and would be silent while other tests hold that up.
	reply := "*1\r\n" + bulk(strings.Repeat("x", 300_000))
	s := fake(t, func(args []string) string {
		if args[0] == "HGETALL" {
			return trickling
		}
		return ""
	})
	s.trickle = func(c net.Conn) { trickle(c, reply) }
	b := before(t, func(c *Config) { c.ReplyTimeout = trickleLimit }, s.addr)
	if got := b.dial().do("HGETALL k"); got != reply {
		t.Errorf("%.100q", got)
	}
}

// A server that takes a long request slowly is not silent either.
func TestLongRequestIsTakenSlowly(t *testing.T) {
	rig.Soak(t)
	// Not parallel: the copying of the request must not wait for other tests' work.
	const size = 24 << 20
	s := fake(t, func([]string) string { return "" })
	s.mu.Lock()
	s.slow = size - 8<<20 // the kernel's buffers hold less than the rest, so the proxy writes all that time
	s.mu.Unlock()
	b := before(t, func(c *Config) { c.ReplyTimeout = trickleLimit }, s.addr)
	w := b.dial()
	request := string(resp.AppendCommandString(nil, "SET", "k", strings.Repeat("x", size)))
	w.want("SET k v", replyOK)
	w.write(request)
	w.wantNext(replyOK)
}

// A client that sends a long value in pieces is not idle.
func TestLongRequestInPiecesIsNoIdleness(t *testing.T) {
	rig.Slow(t)
	// Not parallel: the sender is in this process, and would be silent while other tests hold that up.
	b := start(t, 1, func(c *Config) { c.ClientIdle = trickleLimit })
	request := string(resp.AppendCommandString(nil, "SET", "k", strings.Repeat("x", 300_000)))
	w := b.dial()
	trickle(w.conn, request)
	w.wantNext(replyOK)
}
