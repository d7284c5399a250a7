package proxy

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
)

// The limits of these tests, and how long a long value takes in pieces that come far more often.
const (
	trickleLimit = 3 * time.Second
	trickleFor   = 2 * trickleLimit
	trickleEach  = 50 * time.Millisecond
)

// trickle writes a text in pieces. It returns false if one of them came so late, on a machine that is very busy, that the limit may have been met.
func trickle(c net.Conn, text string) (steady bool) {
	const pieces = int(trickleFor / trickleEach)
	steady = true
	last := time.Now()
	for i := range pieces {
		time.Sleep(trickleEach)
		if _, err := c.Write([]byte(text[len(text)*i/pieces : len(text)*(i+1)/pieces])); err != nil {
			return steady // the reader has ended it
		}
		steady = steady && time.Since(last) < trickleLimit/3
		last = time.Now()
	}
	return steady
}

// trickled repeats a test until the machine has kept up, and fails if it fails then.
func trickled(t *testing.T, try func() (steady bool, fault string)) {
	t.Helper()
	for range 20 {
		steady, fault := try()
		switch {
		case fault == "":
			return
		case steady:
			t.Fatal(fault)
		}
	}
	t.Fatal("every attempt failed, and in none did the pieces come in time")
}

// A server that sends a long reply in pieces is not silent, also where the reply is gathered first.
func TestLongReplyInPiecesIsNoSilence(t *testing.T) {
	rig.Slow(t)
	t.Parallel() // it waits
	reply := "*1\r\n" + bulk(strings.Repeat("x", 300_000))
	steady := make(chan bool, 1)
	s := fake(t, func(args []string) string {
		if args[0] == "HGETALL" {
			return trickling
		}
		return ""
	})
	s.trickle = func(c net.Conn) { steady <- trickle(c, reply) }
	b := before(t, func(c *Config) { c.ReplyTimeout = trickleLimit }, s.addr)
	trickled(t, func() (bool, string) {
		w := b.dial()
		eventually(t, "the server is used", func() bool { return w.do("SET k v") == "+OK\r\n" })
		if got := w.do("HGETALL k"); got != reply {
			return <-steady, got[:min(len(got), 100)]
		}
		return <-steady, ""
	})
}

// A server that takes a long request slowly is not silent either.
func TestLongRequestIsTakenSlowly(t *testing.T) {
	rig.Slow(t)
	// Not parallel: the copying of the request must not wait for other tests' work.
	const size = 24 << 20
	s := fake(t, func([]string) string { return "" })
	s.mu.Lock()
	s.slow = size - 8<<20 // the kernel's buffers hold less than the rest, so the proxy writes all that time
	s.mu.Unlock()
	b := before(t, func(c *Config) { c.ReplyTimeout = trickleLimit }, s.addr)
	w := b.dial()
	request := string(resp.AppendCommandString(nil, "SET", "k", strings.Repeat("x", size)))
	for try := 1; ; try++ {
		eventually(t, "the server is used", func() bool { return w.do("SET k v") == "+OK\r\n" })
		w.write(request)
		got := w.reply()
		if got == "+OK\r\n" {
			return
		}
		if try == 3 { // a machine may be too busy for it once
			t.Fatalf("%q", got)
		}
	}
}

// A client that sends a long value in pieces is not idle.
func TestLongRequestInPiecesIsNoIdleness(t *testing.T) {
	rig.Slow(t)
	t.Parallel() // it waits
	b := start(t, 1, func(c *Config) { c.ClientIdle = trickleLimit })
	request := string(resp.AppendCommandString(nil, "SET", "k", strings.Repeat("x", 300_000)))
	trickled(t, func() (bool, string) {
		w := b.dial()
		steady := trickle(w.conn, request)
		if got, err := w.tryReply(); got != "+OK\r\n" || err != nil {
			return steady, fmt.Sprint(got, err)
		}
		return steady, ""
	})
}
