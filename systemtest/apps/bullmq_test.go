package apps

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// A queueServer is the Redis that holds a queue in its database 1, with the addresses that the programs connect to.
type queueServer struct {
	*realredis.Server
	ofProducer, ofWorker string
}

func bareRedis(t *testing.T, args string) queueServer {
	t.Helper()
	server := rig.Redis(t, append(strings.Fields(args), "--dir", t.TempDir())...) // Stop deletes the default one
	return queueServer{server, server.Addr(), server.Addr()}
}

func behindSidecars(t *testing.T, caches int, args, config string) queueServer {
	t.Helper()
	c := startAtDefaults(t, caches, args, config)
	return queueServer{c.Caches[0].Server, c.Sidecars[0].Redis, c.Sidecars[1].Redis}
}

// A bullQueue is a jobQueue of BullMQ whose test orders the jobs itself.
type bullQueue struct {
	jobQueue
	server  queueServer
	direct  *rig.RedisClient
	ordered int
}

func startBullMQ(t *testing.T, server queueServer) *bullQueue {
	t.Helper()
	q := &bullQueue{server: server, direct: rig.DialRedis(t, server.Addr(), 1)}
	q.t, q.library, q.stopOrdering = t, "BullMQ", func() int { return q.ordered }
	q.producer = startApp(t, nodeCommand(t, "bullmq-producer.mjs"), "REDIS_URL="+redisURL(server.ofProducer, 1))
	q.worker = startApp(t, nodeCommand(t, "bullmq-worker.mjs"), "REDIS_URL="+redisURL(server.ofWorker, 1),
		"STALLED_INTERVAL=1000")
	return q
}

// add returns when Redis has so many more jobs, and the worker is running them.
func (q *bullQueue) add(jobs int) {
	q.t.Helper()
	q.ordered += jobs
	_, err := fmt.Fprintln(q.producer.input, q.ordered)
	rig.Must(q.t, err)
	q.direct.AwaitReply(strconv.Itoa(q.ordered), "GET", "bull:jobs:id")
	q.runUntil(min(q.ran()+20, q.ordered))
}

// outage takes Redis away for a second.
func (q *bullQueue) outage(stop func() error) {
	q.t.Helper()
	rig.Must(q.t, stop())
	q.t.Logf("Redis is down after %d of %d jobs", q.ran(), q.ordered)
	time.Sleep(time.Second)
	rig.Must(q.t, q.server.Restart(q.t.Context()))
}

// ranAgain is what a worker may not print in an outage. A killed Redis may have recorded a completion without
// answering it. The worker then complains of a missing lock, and the job that came with the lost reply runs late.
var ranAgain = regexp.MustCompile(`^(ran|failed) |ReplyError`)

// BullMQ repeats the completion of a job after a closed connection, with or without sidecars.
func TestBullMQRunsNoJobTwiceThroughRestartsOfRedis(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const args = durable + " --key-load-delay 20" // microseconds a command: clients meet a server that is loading
	for name, start := range map[string]func(*testing.T) queueServer{
		"no sidecar":      func(t *testing.T) queueServer { return bareRedis(t, args) },
		"the only server": func(t *testing.T) queueServer { return behindSidecars(t, 1, args, "") },
		"one of three":    func(t *testing.T) queueServer { return behindSidecars(t, 3, args, "") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q := startBullMQ(t, start(t))
			for _, stop := range []func() error{q.server.Kill, q.server.Stop, q.server.Kill, q.server.Stop} {
				q.add(500) // the producer is idle in an outage: see "the producer's reply is lost" below
				q.outage(stop)
			}
			q.direct.AwaitReply(strconv.Itoa(q.ordered), "ZCARD", "bull:jobs:completed")
			q.finish(ranAgain)
		})
	}
}

// The three ways in which a killed Redis makes BullMQ run a job twice, as docs/reference/redis.md lists them. Two need
// no sidecar.
func TestWhenBullMQRunsAJobTwice(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for name, cause := range map[string]func(*testing.T) *bullQueue{
		"Redis has lost the completion": func(t *testing.T) *bullQueue {
			q := startBullMQ(t, bareRedis(t, "--appendonly no"))
			q.add(2000)
			q.direct.Want("OK", "SAVE")
			q.runUntil(q.ran() + 100)
			q.outage(q.server.Kill)
			return q
		},
		"the producer's reply is lost": func(t *testing.T) *bullQueue {
			server := bareRedis(t, durable)
			path := rig.NewRelay(t, server.Addr(), nil)
			server.ofProducer = path.Addr()
			q := startBullMQ(t, server)
			q.add(1)
			path.Hold(rig.ToClient)
			q.add(1)
			q.outage(q.server.Kill)
			path.Cut()
			path.Heal()
			return q
		},
		// The worker leaves the job active. It counts as stalled when its lock has expired, half a minute later.
		"the completion gets an error reply": func(t *testing.T) *bullQueue {
			q := startBullMQ(t, behindSidecars(t, 1, durable, "when_cache_unreachable: error\n"))
			q.add(2000)
			q.outage(q.server.Kill)
			return q
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q := cause(t)
			rig.Await(t, "a job has run twice", q.ranOneTwice)
		})
	}
}

func (q *bullQueue) ranOneTwice() bool {
	seen := map[string]bool{}
	for line := range strings.Lines(q.worker.output.String()) {
		if seen[line] && strings.HasPrefix(line, "ran ") {
			return true
		}
		seen[line] = true
	}
	return false
}
