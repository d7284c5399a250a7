package sql

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// A workload returns the statements of one transaction of a client. keys has the client's own row on each shard, and
// hot has a row on each that all clients share. Both are in the order in which this client uses the shards.
type workload func(keys, hot []int64) []string

func readUser(id int64) string { return fmt.Sprint("select visits from users where id = ", id) }

func visitUser(id int64) string {
	return fmt.Sprint("update users set visits = visits + 1 where id = ", id)
}

func blockOf(begin string, statement func(int64) string, keys []int64) []string {
	block := []string{begin}
	for _, id := range keys {
		block = append(block, statement(id))
	}
	return append(block, "commit")
}

func readEach(keys, _ []int64) []string { return blockOf("begin", readUser, keys) }

func writeEach(keys, _ []int64) []string { return blockOf("begin", visitUser, keys) }

// writeOneHotRow locks one shared row, first or last. One server would have no deadlock.
func writeOneHotRow(keys, hot []int64) []string {
	rows, i := slices.Clone(keys), int(keys[0])%len(keys)
	rows[i] = hot[i]
	return blockOf("begin", visitUser, rows)
}

func mixedWork(keys, hot []int64) []string {
	const scattered = "select count(*) from users"
	forms := [][]string{
		readEach(keys, hot), writeEach(keys, hot), {scattered}, {visitUser(keys[0])},
		{"begin", readUser(keys[0]), scattered, "commit"},
		{readUser(keys[0]) + ";" + readUser(keys[1])},
		blockOf("begin isolation level repeatable read", readUser, keys),
	}
	return forms[int(keys[0])%len(forms)]
}

// A herd is many more clients than sessions, spread over all sidecars.
type herd struct {
	clients []*client
	rounds  int       // transactions of each client in a run
	keys    [][]int64 // by shard and client; the last of each shard is the hot row
}

func newHerd(c *cluster, size, rounds int, users ...string) *herd {
	c.Helper()
	h := &herd{rounds: rounds}
	for i := range size {
		sidecar := c.Sidecars[i/len(c.shards)%len(c.Sidecars)]
		h.clients = append(h.clients, connect(c, dsn(sidecar.Postgres, users[i*len(users)/size], "app")))
	}
	for shard := range c.shards {
		h.keys = append(h.keys, c.keysOn(shard, 1, size+1))
		connect(c, c.direct(shard, "app")).exec("insert into users (id) select unnest($1::int8[])", h.keys[shard])
	}
	return h
}

// run has all clients run a few transactions at once, none of which may fail.
func (h *herd) run(t *testing.T, name string, work workload) {
	t.Helper()
	slowest := make([]time.Duration, len(h.clients))
	var running sync.WaitGroup
	for i, each := range h.clients {
		var keys, hot []int64
		for step := range h.keys {
			onShard := h.keys[(i+step)%len(h.keys)]
			keys, hot = append(keys, onShard[i]), append(hot, onShard[len(h.clients)])
		}
		running.Go(func() {
			for range h.rounds {
				began := time.Now()
				for _, sql := range work(keys, hot) {
					if _, err := each.try(sql); err != nil {
						t.Errorf("%s: %s: %v", name, sql, err)
						each.close()
						return
					}
				}
				slowest[i] = max(slowest[i], time.Since(began))
			}
		})
	}
	running.Wait()
	if t.Failed() {
		t.FailNow()
	}
	t.Logf("%s: the slowest transaction took %v", name, slices.Max(slowest))
}

func TestClientsThatUseShardsInAnyOrderAreAllServed(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, maxConnections: 24, config: "invalidation: off\nloops: 1"})
	h := newHerd(c, 200, rig.Size(2, 10), "app")
	h.run(t, "readers", readEach)
	h.run(t, "writers", writeEach)
	h.run(t, "hot rows", writeOneHotRow)
	h.run(t, "mixed", mixedWork)
}

func TestSidecarsLoopsAndUsersShareThreeShardsWithoutDeadlock(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 3, sidecars: 2, maxConnections: 24, config: "invalidation: off\nloops: 2",
		schema: "grant all on users to other",
	})
	h := newHerd(c, 200, rig.Size(2, 10), "app", "other")
	h.run(t, "readers", readEach)
	h.run(t, "writers", writeEach)
	h.run(t, "hot rows", writeOneHotRow)
	h.run(t, "mixed", mixedWork)
}

// A step is a client in a transaction block, and its last statement.
type step struct {
	*client
	sql string
}

// wantOneVictim runs the steps at once, and ends each transaction after its step.
func wantOneVictim(t *testing.T, state string, steps []step) {
	t.Helper()
	errs, began := make([]error, len(steps)), time.Now()
	var running sync.WaitGroup
	for i, s := range steps {
		running.Go(func() {
			_, errs[i] = s.try(s.sql)
			if _, err := s.try("rollback"); err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) != 1 || sqlState(errs[0]) != state || !strings.Contains(errs[0].Error(), "needs a connection to shard") {
		t.Fatalf("got %v, want one deadlock with SQLSTATE %s", errs, state)
	}
	t.Logf("after %v: %v", time.Since(began), errs[0])
}

// beginWith returns the step of a new client that has run one statement in a block.
func beginWith(c *cluster, sidecar int, first, last string) step {
	c.Helper()
	s := step{connect(c, dsn(c.Sidecars[sidecar].Postgres, "app", "app")), last}
	s.exec("begin")
	s.exec(first)
	return s
}

// Transactions that keep to one shard get all its sessions. If they spread after all, one has to fail.
func TestACycleThroughThePoolsHasOneVictim(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, maxConnections: 5, config: "invalidation: off"})
	a, b := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	var readers []step
	for range fewSessionsLimit {
		readers = append(readers, beginWith(c, 0, readUser(b), readUser(a)), beginWith(c, 0, readUser(a), readUser(b)))
	}
	wantOneVictim(t, "40P01", readers)

	// These clients now take their sessions in advance. A full pool must not fail one that does not need it.
	for range fewSessionsLimit {
		connect(t, dsn(c.First().Postgres, "app", "app/s2")).exec("begin; select from users")
	}
	readers[0].exec("begin")
	readers[0].exec(readUser(a))
}

// Each pool is full of transactions that wait for a row, whose owner waits for the other pool.
func TestACycleThroughThePoolsAndRowLocksHasOneVictim(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, maxConnections: 5, config: "invalidation: off"})
	a, b := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	connect(t, c.endpoint()).exec(fmt.Sprintf("insert into users (id) values (%d), (%d)", a, b))
	writers := []step{beginWith(c, 0, visitUser(a), readUser(b)), beginWith(c, 0, visitUser(b), readUser(a))}
	for range fewSessionsLimit - 1 {
		writers = append(writers, beginWith(c, 0, readUser(b), visitUser(b)), beginWith(c, 0, readUser(a), visitUser(a)))
	}
	wantOneVictim(t, "40P01", writers)
}

// Each sidecar has all sessions of one shard, so neither sees the whole cycle.
func TestACycleThroughThePoolsOfTwoSidecarsHasOneVictim(t *testing.T) {
	t.Parallel()
	const sessions = 2 // the other slots are the sidecars' own
	c := start(t, plan{shards: 2, sidecars: 2, maxConnections: 5, config: "invalidation: off"})
	a, b := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	var steps []step
	for range sessions {
		steps = append(steps, beginWith(c, 1, readUser(b), readUser(a)))
	}
	for range sessions {
		steps = append(steps, beginWith(c, 0, readUser(a), readUser(b)))
	}
	wantOneVictim(t, "53300", steps)
}
