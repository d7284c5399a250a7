package apps

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// leastJobs is how many jobs each library runs at least. It runs more if they are not enough to keep it busy until the
// last move has ended.
const leastJobs = 10_000

// Producers stay this many jobs ahead of their workers. A backlog gives a move jobs to carry. Without one, it meets
// workers that wait in a blocking command.
const (
	backlog   = 1000
	noBacklog = 5
)

// unacceptable matches a further job, one that failed or stalled, and an error reply. A library may complain of a lost
// connection, as it would at a restart of Redis.
var unacceptable = regexp.MustCompile(`^(ran|failed|stalled) |Missing lock|ReplyError|CommandError`)

// A jobQueue is a producer and a worker of one library. For each number in its input the producer adds jobs until it
// has added that many, and it exits at the end of the input. Job N has the text data-N. The worker prints "ran N TEXT"
// for each job, and exits on SIGTERM. All other output is a complaint of the library.
type jobQueue struct {
	t                *testing.T
	library          string
	producer, worker *app
	ahead            atomic.Int64
	// stopOrdering ends the orders to the producer, and returns the number of jobs ordered.
	stopOrdering func() int
}

func startQueue(t *testing.T, library string, producer, worker []string, producerURL, workerURL string) *jobQueue {
	t.Helper()
	q := &jobQueue{
		t: t, library: library,
		producer: startApp(t, producer, "REDIS_URL="+producerURL), worker: startApp(t, worker, "REDIS_URL="+workerURL),
	}
	stop, ordered := make(chan struct{}), make(chan int)
	go func() { ordered <- q.order(stop) }()
	q.stopOrdering = sync.OnceValue(func() int {
		close(stop)
		return <-ordered
	})
	t.Cleanup(func() { q.stopOrdering() })
	return q
}

// order keeps the producer ahead of the worker until stop is closed.
func (q *jobQueue) order(stop <-chan struct{}) (ordered int) {
	for {
		select {
		case <-stop:
			return ordered
		case <-time.After(20 * time.Millisecond):
		}
		if next := q.ran() + int(q.ahead.Load()); next > ordered {
			ordered = next
			if _, err := fmt.Fprintln(q.producer.input, ordered); err != nil {
				q.t.Errorf("%s: the producer has ended: %v", q.library, err)
				return ordered
			}
		}
	}
}

func (q *jobQueue) ran() int { return strings.Count(q.worker.output.String(), "ran ") }

// runUntil returns when the worker has run that many jobs. Only a standstill ends the wait early.
func (q *jobQueue) runUntil(goal int) {
	q.t.Helper()
	for n := q.ran(); n < goal; n = q.ran() {
		rig.Await(q.t, fmt.Sprintf("%s has run more than %d jobs", q.library, n), func() bool {
			if !q.worker.Running() || !q.producer.Running() && q.producer.Err() != nil {
				q.t.Fatalf("%s: the worker or the producer has exited", q.library)
			}
			return q.ran() > n
		})
	}
}

// finish lets the worker run what is left, and wants each job to have run once, with its data. No other line of
// the output may be unacceptable.
func (q *jobQueue) finish(unacceptable *regexp.Regexp) {
	q.t.Helper()
	ordered := q.stopOrdering()
	rig.Must(q.t, q.producer.input.Close())
	q.producer.wait()
	q.runUntil(ordered)
	rig.Must(q.t, q.worker.Signal(syscall.SIGTERM))
	q.worker.wait()

	lines := map[string]int{}
	for line := range strings.Lines(q.worker.output.String() + q.producer.output.String()) {
		lines[strings.TrimSpace(line)]++
	}
	for n := range ordered {
		line := fmt.Sprintf("ran %d data-%d", n, n)
		if lines[line] != 1 {
			q.t.Errorf("%s: job %d ran %d times with its data", q.library, n, lines[line])
		}
		delete(lines, line)
	}
	for line := range lines {
		if unacceptable.MatchString(line) {
			q.t.Errorf("%s printed %q", q.library, line)
		}
	}
	q.t.Logf("%s ran %d jobs", q.library, ordered)
}

func TestJobsSurviveMovesAndRestarts(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, s := range []setting{defaults, whole} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			runJobs(t, s)
		})
	}
}

func runJobs(t *testing.T, s setting) {
	c := startCluster(t, s)
	ofProducers, ofWorkers := c.Sidecars[0], c.Sidecars[1]
	producerURL, workerURL := redisURL(ofProducers.Redis, s.db), redisURL(ofWorkers.Redis, s.db)
	queues := []*jobQueue{
		startQueue(t, "Sidekiq", rubyCommand(t, "producer.rb"), rubyCommand(t, "worker.rb"), producerURL, workerURL),
		startQueue(t, "BullMQ", nodeCommand(t, "bullmq-producer.mjs"), nodeCommand(t, "bullmq-worker.mjs"),
			producerURL, workerURL),
	}
	rounds := []struct {
		ahead            int64
		asked, restarted *rig.Sidecar
	}{
		{backlog, ofWorkers, nil},
		{noBacklog, ofProducers, nil},
		{backlog, ofWorkers, ofProducers},
		{noBacklog, ofProducers, ofWorkers},
		{backlog, ofProducers, ofWorkers},
	}
	for i, round := range rounds {
		advance(queues, i*leastJobs/len(rounds), round.ahead)
		destination := c.Caches[(serverOfQueues(t, c, s.db)+1)%len(c.Caches)]
		before := ranBy(queues)
		moved := round.asked.Begin("database", "move", strconv.Itoa(s.db), "--to", destination.Name, "--wait")
		if round.restarted != nil {
			round.restarted.MustStop()
			round.restarted.MustStart()
		}
		moved().Succeeds()
		after := ranBy(queues)
		t.Logf("during the move to %s the numbers of jobs went from %d to %d", destination.Name, before, after)

		// After a restart a library may wait for longer than the move takes.
		if round.restarted == nil && (after[0] == before[0] || after[1] == before[1]) {
			t.Error("a worker ran no job during the move")
		}
		if got := c.Caches[serverOfQueues(t, c, s.db)]; got != destination {
			t.Fatalf("the queues are on %s, want %s", got.Name, destination.Name)
		}
	}
	advance(queues, leastJobs-backlog, noBacklog)
	for _, q := range queues {
		q.finish(unacceptable)
	}
}

// advance returns when each worker has run goal jobs, and then a backlog's worth with its producer that far ahead.
func advance(queues []*jobQueue, goal int, ahead int64) {
	for _, q := range queues {
		q.ahead.Store(backlog)
	}
	var reached []int
	for _, q := range queues {
		q.runUntil(goal)
		q.ahead.Store(ahead)
		reached = append(reached, q.ran())
	}
	for i, q := range queues {
		q.runUntil(reached[i] + backlog)
	}
}

func ranBy(queues []*jobQueue) (counts []int) {
	for _, q := range queues {
		counts = append(counts, q.ran())
	}
	return counts
}

// serverOfQueues returns the index of the one cache server that has keys of the two libraries.
func serverOfQueues(t *testing.T, c *rig.Cluster, db int) int {
	t.Helper()
	var found []int
	for i, server := range c.Caches {
		n, err := rig.DialRedis(t, server.Addr(), db).Client.Exists(t.Context(), "queues", "bull:jobs:meta").Result()
		rig.Must(t, err)
		if n > 0 {
			found = append(found, i)
		}
	}
	if len(found) != 1 {
		t.Fatalf("the servers with the indexes %d have keys of the queues, want one server", found)
	}
	return found[0]
}
