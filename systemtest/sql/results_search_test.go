package sql

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
	"ringside/internal/tabletoken"
)

// Guards P3 for cached results on two real sidecars, where cache.TestSearchOfCachedResults has a model. A miss (r) and
// a write (w) stop before each request to the shard and before each reply, and the table's token is evicted (e). After
// every order of these steps, each read has the write, up to the third hit.
func TestNoOrderOfStepsLeavesAStaleResult(t *testing.T) {
	t.Parallel()
	var stepper stepper
	p := resultsPlan(2, 1)
	p.tap = stepper.tap
	c := start(t, p)
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	const count, insert = "select count(*) from audit where what <> $1", "insert into audit values ($1)"
	r.hit("0", count, "")
	evict := c.evictionOf("public.audit")
	orders := rig.Interleavings("rrr", "wwwww", "e")
	random := rand.New(rand.NewPCG(rig.Seed(t), 0))
	random.Shuffle(len(orders), func(i, j int) { orders[i], orders[j] = orders[j], orders[i] })
	for i, order := range orders[:rig.Size(120, len(orders))] {
		readMark, writeMark := fmt.Sprintf("read %s.", order), fmt.Sprintf("write %s.", order)
		before, after := strconv.Itoa(i), strconv.Itoa(i+1)
		read := stepper.prepare(0, readMark, func() {
			if got, err := r.try(count, readMark); got != before && got != after {
				t.Errorf("in the order %s, the read got %q and %v", order, got, err)
			}
		})
		write := stepper.prepare(1, writeMark, func() {
			if _, err := writer.try(insert, writeMark); err != nil {
				t.Errorf("in the order %s: %v", order, err)
			}
		})
		steps := map[rune]func(){'r': read.step, 'w': write.step, 'e': evict}
		for _, step := range order {
			steps[step]()
		}
		if min(read.finish(), write.finish()) < 2 {
			t.Fatalf("in the order %s, a statement has passed the relay without stopping", order)
		}
		for range 3 { // the sidecars would pause a table with fewer than two hits for each commit
			r.hit(after, count, readMark)
		}
		if t.Failed() {
			t.Fatalf("the order was %s", order)
		}
	}
}

// evictionOf returns a function that deletes a table's token, which must be in a cache server now.
func (c *cluster) evictionOf(table string) func() {
	c.Helper()
	for _, server := range c.caches {
		direct := rig.DialRedis(c, server.Addr(), 0).Client
		if names := direct.Keys(c.Context(), "rs:*"+string(tabletoken.Of(table))+"*").Val(); len(names) > 0 {
			return func() { rig.Must(c, direct.Del(c.Context(), names...).Err()) }
		}
	}
	c.Fatalf("%s has no token among %q", table, c.onCaches("KEYS", "*"))
	return nil
}

// A stepper stops two statements on their way to a shard and back.
type stepper [2]atomic.Pointer[steppedStatement]

// A steppedStatement has a shard's connection from the message with its mark until its client has the answer.
type steppedStatement struct {
	mark             []byte
	run              func() // nil once it has begun
	stops            int
	stopped, proceed chan struct{}
	done             chan struct{}
}

func (s *stepper) prepare(i int, mark string, run func()) *steppedStatement {
	s[i].Store(&steppedStatement{
		mark: []byte(mark), run: run,
		stopped: make(chan struct{}), proceed: make(chan struct{}, 1), done: make(chan struct{}),
	})
	return s[i].Load()
}

// tap stops only the first chunk after each change of direction.
func (s *stepper) tap() (toServer, toClient rig.Copier) {
	var owner atomic.Pointer[steppedStatement]
	var asked atomic.Bool
	direction := func(asks bool) rig.Copier {
		return rig.Observe(func(chunk []byte) error {
			for i := range s {
				if st := s[i].Load(); asks && st != nil && bytes.Contains(chunk, st.mark) {
					owner.Store(st)
				}
			}
			if st := owner.Load(); st != nil && asked.Swap(asks) != asks {
				st.stop()
			}
			return nil
		})
	}
	return direction(true), direction(false)
}

func (s *steppedStatement) stop() {
	select {
	case s.stopped <- struct{}{}:
	case <-s.done:
	}
	select {
	case <-s.proceed:
	case <-s.done:
	}
}

// step lets the statement run to its next stop, or to its end. The client's time limit bounds the wait.
func (s *steppedStatement) step() {
	if run := s.run; run != nil {
		s.run = nil
		go func() {
			defer close(s.done)
			run()
		}()
	} else {
		select {
		case s.proceed <- struct{}{}:
		case <-s.done:
		}
	}
	select {
	case <-s.stopped:
		s.stops++
	case <-s.done:
	}
}

// finish runs the statement to its end, and returns how often it has stopped in all.
func (s *steppedStatement) finish() int {
	for {
		select {
		case <-s.done:
			return s.stops
		default:
			s.step()
		}
	}
}
