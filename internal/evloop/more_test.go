package evloop

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"
)

// Output waits for more that was announced, and for nothing else.
func TestMoreFollows(t *testing.T) {
	large := bytes.Repeat([]byte("x"), mostWaiting+1)
	for _, test := range []struct {
		name string
		// then is done in a turn after that in which "a" was written and more was announced.
		then  func(c *Conn)
		want  string
		ended bool // the connection, by it
	}{
		{"more comes", func(c *Conn) { c.Write([]byte("b")) }, "ab", false},
		{"more comes and announces more, and that comes", func(c *Conn) {
			c.Write([]byte("b"))
			c.MoreFollows()
			c.Write([]byte("c"))
		}, "abc", false},
		{"it is too much to wait", func(c *Conn) {
			c.Write(large)
			c.MoreFollows()
		}, "a" + string(large), false},
		{"unread output is above its mark", func(c *Conn) {
			c.SetWatermarks(0, 1)
			c.Write([]byte("b"))
			c.MoreFollows()
		}, "ab", false},
		{"the connection is closed", func(c *Conn) { c.Close(errors.New("test")) }, "a", true},
		{"it is closed after what was written", func(c *Conn) { c.CloseAfterFlush(patience) }, "a", true},
		{"the loop ends", func(c *Conn) { c.Loop().Stop() }, "a", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := startLoop(t, Config{MoreWait: time.Hour})
			conns := make(chan *Conn, 1)
			peer := connectTo(t, serve(t, l, func() Handler { return &hooks{open: func(c *Conn) { conns <- c }} }))
			c := await(t, "the connection", conns)
			on(t, l, func() {
				c.Write([]byte("a"))
				c.MoreFollows()
			})
			on(t, l, func() {
				if c.Buffered() != 1 {
					t.Errorf("%d bytes wait, want 1", c.Buffered())
				}
			})
			on(t, l, func() { test.then(c) })
			expect(t, peer, test.want)
			if test.ended {
				expectEnd(t, peer)
			}
		})
	}
}

// What was announced and does not come holds nothing up for longer than MoreWait, in an idle loop too.
func TestMoreDoesNotFollow(t *testing.T) {
	const wait = 20 * time.Millisecond
	l := startLoop(t, Config{MoreWait: wait})
	conns := make(chan *Conn, 1)
	peer := connectTo(t, serve(t, l, func() Handler { return &hooks{open: func(c *Conn) { conns <- c }} }))
	c := await(t, "the connection", conns)
	for range 3 {
		began := time.Now()
		on(t, l, func() {
			c.Write([]byte("a"))
			c.MoreFollows()
		})
		expect(t, peer, "a")
		if took := time.Since(began); took < wait/2 {
			t.Errorf("it came after %v and has not waited", took)
		}
	}
}

// The output of a connection that batches waits while there is input, within its limit, and no longer.
func TestBatch(t *testing.T) {
	const turns = 4
	for _, test := range []struct {
		name string
		wait time.Duration
		each func(c *Conn)
		most int // bytes that are unsent at a time
	}{
		{"until all is read", time.Hour, func(*Conn) {}, turns},
		{"until its time is over", time.Millisecond, func(*Conn) { time.Sleep(2 * time.Millisecond) }, 2},
		{"not while others run", time.Hour, func(c *Conn) { c.Loop().Yield() }, 1},
		{"not at all", -1, func(*Conn) {}, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := startLoop(t, Config{BatchWait: test.wait, ReadBuffer: minReadBuffer, YieldEvery: time.Hour})
			most := 0
			peer := connectTo(t, serve(t, l, func() Handler {
				return &hooks{open: (*Conn).Batch, data: func(c *Conn, in []byte) int {
					c.Write([]byte("a"))
					most = max(most, c.Buffered())
					test.each(c)
					return len(in)
				}}
			}))
			send(t, peer, strings.Repeat("x", turns*minReadBuffer))
			expect(t, peer, strings.Repeat("a", turns))
			on(t, l, func() {
				if most != test.most {
					t.Errorf("%d bytes were unsent at a time, want %d", most, test.most)
				}
			})
		})
	}
}
