package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/localcluster"
	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/resp"
)

// The generator must not take the processors from what is measured: one goroutine sends for all, and replies are looked at no more than it takes to tell how they
// ended. Replies keep the order of requests, so each request has a connection to itself, as a request of an application with a pool has; else it would count what
// the one before it had to wait for.

// tick is how often what is due is sent.
const tick = 10 * time.Millisecond

// outcome is how a request ended.
type outcome uint8

const (
	served  outcome = iota
	shed            // -OVERLOADED
	refused         // any other error
)

// event is one request that has ended. Times are since the crew came.
type event struct {
	due, ended time.Duration
	shard      uint8
	outcome    outcome
	read       bool
}

func (e event) took() time.Duration { return e.ended - e.due }

// crew are the clients: one line to each sidecar for each shard.
type crew struct {
	came    time.Time
	lines   []*line
	reading sync.WaitGroup
	window  atomic.Int64           // requests that each line has under way by itself; 0: it sends what is offered
	said    atomic.Pointer[string] // the first error reply that is not about overload
}

// line asks one sidecar for the rows of one shard.
type line struct {
	crew  *crew
	addr  string
	shard int
	rows  []int
	step  int // from one row to the next, so that the lines of a shard ask for different ones

	mu     sync.Mutex
	wires  []*wire // more are dialled when they are needed
	owed   int     // replies, on all of them
	due    float64 // requests: the part of one that is not due yet
	next   int     // in rows
	count  int
	out    []byte
	events []event
	err    error
}

// wire is one connection.
type wire struct {
	line *line
	conn *gauge.Conn
	owed []pending // what replies are owed to, the oldest first; line.mu
}

// mostWires is how many connections a line has at most. When all are in use, requests share them.
const mostWires = 48

// firstWires is how many it has from the start, like a pool that is warm: the one goroutine that sends would be late by all that it has to dial when the load rises.
const firstWires = 12

type pending struct {
	due  time.Duration
	read bool
}

// gather connects a crew to all sidecars.
func (r *rig) gather(ctx context.Context) (*crew, error) { return r.gatherAt(ctx, r.cluster.Sidecars) }

func (r *rig) gatherAt(ctx context.Context, sidecars []*localcluster.Sidecar) (*crew, error) {
	c := &crew{came: time.Now()}
	for i, s := range sidecars {
		for shard := range shardCount {
			n := len(sidecars)
			l := &line{crew: c, addr: s.Redis, shard: shard, rows: r.rows[shard], step: n, next: i, count: i, due: float64(i) / float64(n)}
			c.lines = append(c.lines, l)
			for range firstWires {
				if _, err := l.dial(ctx); err != nil {
					c.hangup()
					return nil, err
				}
			}
		}
	}
	return c, nil
}

// dial adds a connection. l.mu is held, or nobody else has l yet.
func (l *line) dial(ctx context.Context) (*wire, error) {
	conn, err := gauge.Dial(ctx, l.addr)
	if err != nil {
		return nil, err
	}
	w := &wire{line: l, conn: conn}
	l.wires = append(l.wires, w)
	l.crew.reading.Go(func() { w.read(ctx) })
	return w, nil
}

func (c *crew) hangup() {
	for _, l := range c.lines {
		l.mu.Lock()
		for _, w := range l.wires {
			w.conn.Hangup()
		}
		l.mu.Unlock()
	}
	c.reading.Wait()
}

func (c *crew) now() time.Duration { return time.Since(c.came) }

// send asks for n rows, every other one by a write. l.mu is held.
func (l *line) send(ctx context.Context, n int, due time.Duration) {
	for range n {
		if l.err != nil {
			return
		}
		var w *wire
		if w, l.err = l.idlest(ctx); l.err != nil {
			return
		}
		id := l.rows[l.next%len(l.rows)]
		l.next += l.step
		l.count++
		read := l.count%2 == 0
		if read {
			l.out = resp.AppendCommandString(l.out[:0], "GET", "cold:"+strconv.Itoa(id))
		} else {
			l.out = resp.AppendCommandString(l.out[:0], "SET", "user:"+strconv.Itoa(id), `{"visits":`+strconv.Itoa(l.count)+`}`)
		}
		w.owed = append(w.owed, pending{due, read})
		l.owed++
		l.err = w.conn.Send(l.out)
	}
}

// idlest is a connection on which nothing is owed, or the one on which the least is. l.mu is held.
func (l *line) idlest(ctx context.Context) (*wire, error) {
	least := slices.MinFunc(l.wires, func(a, b *wire) int { return len(a.owed) - len(b.owed) })
	if len(least.owed) > 0 && len(l.wires) < mostWires {
		return l.dial(ctx)
	}
	return least, nil
}

// read takes replies until the connection ends.
func (w *wire) read(ctx context.Context) {
	l := w.line
	var scan resp.Scanner
	in := make([]byte, 0, 8<<10)
	for {
		n, err := w.conn.Read(in[len(in):cap(in)])
		in = in[:len(in)+n]
		now := l.crew.now()
		l.mu.Lock()
		if errors.Is(err, os.ErrDeadlineExceeded) && len(w.owed) == 0 {
			err = w.conn.SetDeadline(time.Time{}) // until it is used again
		}
		at, ended := 0, 0
		for err == nil {
			var size int
			if size, err = scan.Next(in[at:]); size == 0 {
				break
			}
			if len(w.owed) == ended {
				err = errors.New("a reply that nobody is owed")
				break
			}
			how := outcomeOf(in[at : at+size])
			if how == refused {
				text := string(in[at : at+size])
				l.crew.said.CompareAndSwap(nil, &text)
			}
			l.events = append(l.events, event{due: w.owed[ended].due, ended: now, shard: uint8(l.shard), outcome: how, read: w.owed[ended].read})
			at, ended = at+size, ended+1
		}
		w.owed = slices.Delete(w.owed, 0, ended)
		l.owed -= ended
		in = in[:copy(in, in[at:])]
		if again := int(l.crew.window.Load()) - l.owed; ended > 0 && again > 0 {
			l.send(ctx, min(again, ended), now)
		}
		if err == nil && len(in) == cap(in) {
			err = errors.New("a reply is too long")
		}
		l.err = cmp.Or(l.err, err)
		l.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func outcomeOf(reply []byte) outcome {
	switch {
	case reply[0] != '-':
		return served
	case bytes.HasPrefix(reply, []byte("-OVERLOADED")):
		return shed
	}
	return refused
}

// saturate has every line keep so many requests under way, for as long.
func (c *crew) saturate(ctx context.Context, window int, d time.Duration) error {
	c.window.Store(int64(window))
	now := c.now()
	for _, l := range c.lines {
		l.mu.Lock()
		l.send(ctx, max(window-l.owed, 0), now)
		l.mu.Unlock()
	}
	err := wait.Sleep(ctx, d)
	c.window.Store(0)
	return errors.Join(err, c.broken())
}

// offer sends so many requests a second, whether they are served or not, for as long. What it could not send in time is sent late and counts from when it was due.
func (c *crew) offer(ctx context.Context, rate float64, d time.Duration) error {
	begun := c.now()
	for done := time.Duration(0); done < d; {
		if err := wait.Sleep(ctx, begun+done+tick-c.now()); err != nil {
			return err
		}
		done += tick
		each := rate * tick.Seconds() / float64(len(c.lines))
		for _, l := range c.lines {
			l.mu.Lock()
			l.due += each
			if n := int(l.due); n > 0 {
				l.due -= float64(n)
				l.send(ctx, n, begun+done)
			}
			l.mu.Unlock()
		}
	}
	return c.broken()
}

// drain waits until nothing is owed.
func (c *crew) drain(ctx context.Context) error {
	const limit = 20 * time.Second
	for begun := c.now(); ; {
		owed := 0
		for _, l := range c.lines {
			l.mu.Lock()
			owed += l.owed
			l.mu.Unlock()
		}
		if owed == 0 {
			return c.broken()
		}
		if c.now()-begun > limit {
			return errors.Join(fmt.Errorf("%d requests were not answered within %v", owed, limit), c.broken())
		}
		if err := wait.Sleep(ctx, tick); err != nil {
			return err
		}
	}
}

// broken is what is wrong with the connections.
func (c *crew) broken() error {
	for _, l := range c.lines {
		l.mu.Lock()
		err := l.err
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// ended are the requests that have ended between two moments.
func (c *crew) ended(from, to time.Duration) (list events) {
	return c.events(func(e event) bool { return e.ended >= from && e.ended < to })
}

// due are the requests that were due between two moments.
func (c *crew) due(from, to time.Duration) events {
	return c.events(func(e event) bool { return e.due >= from && e.due < to })
}

func (c *crew) events(want func(event) bool) (list events) {
	for _, l := range c.lines {
		l.mu.Lock()
		list = append(list, each.Filter(l.events, want)...)
		l.mu.Unlock()
	}
	return list
}

// events are requests that have ended.
type events []event

func (list events) count(how outcome) int {
	return each.Count(list, func(e event) bool { return e.outcome == how })
}

// due are those that were due between two moments.
func (list events) due(from, to time.Duration) events {
	return each.Filter(list, func(e event) bool { return e.due >= from && e.due < to })
}

// shedShare is the part of them that was shed.
func (list events) shedShare() float64 {
	return float64(list.count(shed)) / float64(max(len(list), 1))
}

// percentile is how long requests of one outcome took, in ms: that share of them no longer. 0: there were none.
func (list events) percentile(share float64, how outcome) float64 {
	matching := each.Filter(list, func(e event) bool { return e.outcome == how })
	took := each.Map(matching, event.took)
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[min(int(share*float64(len(took))), len(took)-1)].Seconds() * 1e3
}

// of are those of one shard.
func (list events) of(shard int) events {
	return each.Filter(list, func(e event) bool { return int(e.shard) == shard })
}

// reads are those that are no writes.
func (list events) reads() events {
	return slices.DeleteFunc(slices.Clone(list), func(e event) bool { return !e.read })
}
