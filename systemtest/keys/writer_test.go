package keys

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const (
	writers       = 3
	keysPerWriter = 80
	writeBatch    = 8
	// writePause keeps the writers of all tests from taking the processors.
	writePause = 15 * time.Millisecond
	absent     = ""
)

// A register is a key that one writer sets and deletes.
type register struct {
	key string
	// possible is the last acknowledged value, and those of later writes that failed.
	possible []string
	// losable: the key was on a disposable server that the test has killed, so it may be absent once.
	losable atomic.Bool
}

// A load is writers that check every acknowledged write: each command returns the key's value before it. They take
// turns with the living sidecars.
type load struct {
	cluster   *cluster
	registers []*register
	// outage is set while commands may fail. Wrong values are never allowed.
	outage atomic.Bool
	// evicting is set when the servers are full, so that any key may be absent.
	evicting atomic.Bool
	// streaks counts for each writer the batches in a row that were acknowledged.
	streaks [writers]atomic.Int64
	// stop ends the writers, and reports their faults.
	stop func()

	mu     sync.Mutex // guards faults
	faults []string
}

// startLoad returns when every key was written once.
func (c *cluster) startLoad() *load {
	c.t.Helper()
	l := &load{cluster: c}
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	for writer := range writers {
		own := make([]*register, keysPerWriter)
		for i := range own {
			own[i] = &register{key: fmt.Sprintf("written:%d:%d", writer, i), possible: []string{absent}}
		}
		l.registers = append(l.registers, own...)
		work.Go(func() { l.write(ctx, own, &l.streaks[writer]) })
	}
	l.stop = sync.OnceFunc(func() {
		cancel()
		work.Wait()
		if len(l.faults) > 0 {
			c.t.Errorf("the writers met %d faults: %s", len(l.faults), few(l.faults))
		}
	})
	c.t.Cleanup(l.stop)
	l.awaitRound()
	return l
}

func (l *load) write(ctx context.Context, own []*register, streak *atomic.Int64) {
	for version := 1; ctx.Err() == nil; version++ {
		for batch := range slices.Chunk(own, writeBatch) {
			living := l.cluster.Running()
			if len(living) == 0 || ctx.Err() != nil {
				return
			}
			if l.writeBatch(living[rand.IntN(len(living))].Client, batch, version) {
				streak.Add(1)
			} else {
				streak.Store(0)
			}
			time.Sleep(writePause)
		}
	}
}

// writeBatch reports whether all its writes were acknowledged.
func (l *load) writeBatch(client *redis.Client, batch []*register, version int) bool {
	ctx, pipe := context.Background(), client.Pipeline()
	values, replies := make([]string, len(batch)), make([]*redis.Cmd, len(batch))
	for i, r := range batch {
		if rand.IntN(5) == 0 {
			replies[i] = pipe.Do(ctx, "GETDEL", r.key)
		} else {
			values[i] = strconv.Itoa(version)
			replies[i] = pipe.Do(ctx, "SET", r.key, values[i], "GET")
		}
	}
	_, _ = pipe.Exec(ctx) // each reply has its own error
	acknowledged := true
	for i, r := range batch {
		before, err := replies[i].Text()
		if err == nil || errors.Is(err, redis.Nil) {
			l.check(r, before)
			r.possible = []string{values[i]}
			continue
		}
		acknowledged, r.possible = false, append(r.possible, values[i])
		if !l.outage.Load() {
			l.fault("writing %s: %v", r.key, err)
		}
	}
	return acknowledged
}

func (l *load) check(r *register, value string) {
	if value == absent && l.evicting.Load() {
		return
	}
	if !slices.Contains(r.possible, value) && (value != absent || !r.losable.Swap(false)) {
		l.fault("%s was %q, want one of %q", r.key, value, r.possible)
	}
}

func (l *load) fault(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// placedOn lists the registers that the ring places on a server now.
func (l *load) placedOn(s *server) []*register {
	l.cluster.t.Helper()
	return slices.DeleteFunc(slices.Clone(l.registers), func(r *register) bool { return l.cluster.owner(r.key) != s })
}

// killWith kills a disposable server, and allows each of its registers to vanish once.
func (l *load) killWith(s *server, lost []*register) {
	l.cluster.t.Helper()
	l.outage.Store(true)
	for _, r := range lost {
		r.losable.Store(true)
	}
	s.kill()
}

// awaitRound returns when each key has had another acknowledged write, with no failure in between.
func (l *load) awaitRound() {
	l.cluster.t.Helper()
	for i := range l.streaks {
		l.streaks[i].Store(0)
	}
	rig.Await(l.cluster.t, "all writes succeed", func() bool {
		for i := range l.streaks {
			if l.streaks[i].Load() <= keysPerWriter/writeBatch {
				return false
			}
		}
		return true
	})
}

// finish has the writers check every key once more, and stops them.
func (l *load) finish() {
	l.cluster.t.Helper()
	l.awaitRound()
	l.stop()
}
