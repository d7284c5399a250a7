package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/zipf"
	"ringside/resp"
)

const (
	clients  = 8
	pipeline = 100 // new requests in a client's batch
	exponent = 0.99
	// keysPerHeld is how many times more keys the load has than the first servers hold.
	keysPerHeld = 10
	// Of so many requests, one updates its key and one deletes it.
	requestsPerUpdate = 50
	// The hottest keys are updated in place of being deleted. Otherwise the reads between a DEL and the next fill would
	// make the hit ratio depend on latency by more than a point.
	hottestKeys = 100
)

// load is a cache-aside application: it reads keys by Zipf's law, stores what it has missed, and updates and
// invalidates keys.
type load struct {
	addr   func() string
	keys   zipf.Distribution
	ledger *ledger
	meter  meter
}

func newLoad(addr func() string, keys, size int) *load {
	return &load{addr: addr, keys: zipf.New(keys, exponent), ledger: newLedger(keys, size)}
}

// start sends rate requests a second, or as many as are answered, until stop is called.
func (l *load) start(ctx context.Context, rate int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for i := range clients {
		c := &client{load: l, random: rand.New(rand.NewPCG(1, uint64(i)))}
		running.Go(func() { c.run(ctx, clients*pipeline*time.Second/time.Duration(rate)) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// request is a GET, or else a write.
type request struct {
	command string
	key     uint32
	floor   uint32 // of a GET
	write   write
}

// client is one connection, which has one batch of requests on its way at a time.
type client struct {
	load   *load
	random *rand.Rand

	conn    *gauge.Conn // nil: not connected
	replies *bufio.Reader
	missed  []uint32 // the keys that the next batch stores
	batch   []request
	out     []byte
	scratch []byte
}

func (c *client) run(ctx context.Context, every time.Duration) {
	defer c.hangUp()
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for wait.Tick(ctx, ticker.C) {
		c.drawBatch()
		c.load.meter.add(c.exchange(ctx))
	}
}

func (c *client) drawBatch() {
	c.batch, c.out = c.batch[:0], c.out[:0]
	for _, key := range c.missed {
		c.addWrite("SET", key)
	}
	c.missed = c.missed[:0]
	for range pipeline {
		key := c.load.keys.Draw(c.random)
		switch kind := c.random.IntN(requestsPerUpdate); {
		case kind == 0 && key > hottestKeys:
			c.addWrite("DEL", key)
		case kind <= 1:
			c.addWrite("SET", key)
		default:
			c.add(request{command: "GET", key: key, floor: c.load.ledger.floor(key)})
		}
	}
}

// addWrite adds nothing if the key is being written.
func (c *client) addWrite(command string, key uint32) {
	if w, ok := c.load.ledger.begin(key); ok {
		c.add(request{command: command, key: key, write: w})
	}
}

func (c *client) add(q request) {
	c.batch = append(c.batch, q)
	c.scratch = strconv.AppendUint(append(c.scratch[:0], "key:"...), uint64(q.key), 10)
	name := c.scratch
	if q.command != "SET" {
		c.out = resp.AppendCommand(c.out, []byte(q.command), name)
		return
	}
	c.scratch = c.load.ledger.appendValue(c.scratch, q.write)
	c.out = resp.AppendCommand(c.out, []byte(q.command), name, c.scratch[len(name):])
}

// exchange sends the batch and accounts for each request. When the connection fails, so do all that are unanswered.
func (c *client) exchange(ctx context.Context) tally {
	t := tally{requests: pipeline}
	broken := c.send(ctx)
	for _, q := range c.batch {
		var r reply
		if broken == nil {
			r, broken = readReply(c.replies)
		}
		failure := broken
		if failure == nil {
			failure = r.failure(q.command)
		}
		if failure != nil {
			t.add(tally{errors: 1, firstError: failure.Error(), lastError: time.Now()})
		}
		if q.command != "GET" {
			c.load.ledger.end(q.write, failure == nil)
		} else if failure == nil {
			c.noteRead(&t, q, r)
		}
	}
	if broken != nil {
		c.hangUp()
	}
	return t
}

func (c *client) noteRead(t *tally, q request, r reply) {
	t.reads++
	if r.null {
		c.missed = append(c.missed, q.key)
		return
	}
	t.hits++
	if err := c.load.ledger.check(q.key, q.floor, r.text); err != nil {
		t.add(tally{wrong: 1, firstWrong: err.Error()})
	}
}

func (c *client) send(ctx context.Context) (err error) {
	if c.conn == nil {
		if c.conn, err = gauge.Dial(ctx, c.load.addr()); err != nil {
			return err
		}
		c.replies = bufio.NewReaderSize(c.conn, 64<<10)
	}
	return c.conn.Send(c.out)
}

func (c *client) hangUp() {
	if c.conn != nil {
		c.conn.Hangup()
		c.conn = nil
	}
}

// reply is a RESP2 reply that is no array.
type reply struct {
	kind byte
	text []byte // valid until the next read
	null bool
}

func readReply(from *bufio.Reader) (reply, error) {
	line, err := from.ReadSlice('\n')
	if err != nil {
		return reply{}, err
	}
	r := reply{kind: line[0], text: bytes.TrimSpace(line[1:])}
	if r.kind != '$' {
		return r, nil
	}
	size, err := strconv.Atoi(string(r.text))
	if err != nil || size < 0 {
		return reply{kind: r.kind, null: true}, err
	}
	body, err := from.Peek(size + len("\r\n"))
	if err != nil {
		return reply{}, err
	}
	r.text = body[:size]
	_, err = from.Discard(len(body))
	return r, err
}

// failure returns an error unless r says that the command has succeeded.
func (r reply) failure(command string) error {
	switch {
	case command == "GET" && r.kind == '$', command == "SET" && r.kind == '+', command == "DEL" && r.kind == ':':
		return nil
	case r.kind == '-':
		return errors.New(string(r.text))
	}
	return fmt.Errorf("%s is answered by %c%.40s", command, r.kind, r.text)
}
