package apps

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// beyondReplyTimeout is longer than the default of limits.reply_timeout, and shorter than the time after which Redis
// answers BUSY.
const beyondReplyTimeout = 4500 * time.Millisecond

// busyScript keeps its server busy for ARGV[1] milliseconds, and then counts its runs.
const busyScript = `
local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end
local stop = now() + ARGV[1]
while now() < stop do end
return redis.call('INCR', 'runs')`

// startAtDefaults starts durable cache servers and two sidecars, with the program's default limits. Database 1 is on
// the first server.
func startAtDefaults(t *testing.T, caches int) *rig.Cluster {
	t.Helper()
	return rig.StartDemo(t, func(o *localcluster.Options) {
		o.Config, o.Caches, o.Shards, o.Rows, o.Databases = "", caches, 1, 0, map[int]string{1: "c1"}
		o.CacheArgs = map[string][]string{"c1": strings.Fields("--appendonly yes --appendfsync always")}
	})
}

// ranAgain is what a worker may not print in an outage. A killed Redis may have recorded a completion without
// answering it. The worker then complains of a missing lock, and the job that came with the lost reply runs late.
var ranAgain = regexp.MustCompile(`^(ran|failed) |ReplyError`)

// BullMQ repeats the completion of a job after a closed connection. After an error reply it leaves the job active, and
// runs it again half a minute later, as stalled.
func TestBullMQRunsNoJobTwiceThroughRestartsOfRedis(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for name, caches := range map[string]int{"the only server": 1, "one of three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startAtDefaults(t, caches)
			server := c.Caches[0]
			direct, ordered := rig.DialRedis(t, server.Addr(), 1), 0
			q := &jobQueue{
				t: t, library: "BullMQ", stopOrdering: func() int { return ordered },
				producer: startApp(t, nodeCommand(t, "bullmq-producer.mjs"), "REDIS_URL="+redisURL(c.Sidecars[0].Redis, 1)),
				worker: startApp(t, nodeCommand(t, "bullmq-worker.mjs"), "REDIS_URL="+redisURL(c.Sidecars[1].Redis, 1),
					"STALLED_INTERVAL=1000"),
			}
			for _, stop := range []func() error{server.Kill, server.Stop, server.Kill, server.Stop} {
				// The producer is idle in an outage. It would add its unanswered jobs twice, on Redis too.
				ordered += 500
				_, err := fmt.Fprintln(q.producer.input, ordered)
				rig.Must(t, err)
				direct.AwaitReply(strconv.Itoa(ordered), "GET", "bull:jobs:id")
				q.runUntil(min(q.ran()+20, ordered))
				rig.Must(t, stop())
				t.Logf("Redis is down after %d of %d jobs", q.ran(), ordered)
				time.Sleep(time.Second) // the outage
				rig.Must(t, server.Restart(t.Context()))
			}
			direct.AwaitReply(strconv.Itoa(ordered), "ZCARD", "bull:jobs:completed")
			q.finish(ranAgain)
		})
	}
}

// A server that is slow answers each command once, and late.
func TestCommandsWaitForAServerThatStandsStill(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for name, caches := range map[string]int{"the only server": 1, "one of three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startAtDefaults(t, caches)
			server := c.Caches[0]
			warm, cold := rig.DialRedis(t, c.Sidecars[0].Redis, 1), rig.DialRedis(t, c.Sidecars[1].Redis, 1)
			warm.Want("1", "INCR", "n")

			rig.Must(t, server.Pause())
			resumed := make(chan error)
			time.AfterFunc(beyondReplyTimeout, func() { resumed <- server.Resume() })
			replies := make(chan string)
			go func() { replies <- cold.Try("INCR", "other") }()
			second := warm.Try("INCR", "n")
			rig.Must(t, <-resumed)
			if first := <-replies; first != "1" || second != "2" {
				t.Fatalf("INCR on a new connection: %s, on an open one: %s", first, second)
			}

			go func() { replies <- cold.Try("EVAL", busyScript, 0, beyondReplyTimeout.Milliseconds()) }()
			for n := 3; ; n++ {
				warm.Want(strconv.Itoa(n), "INCR", "n")
				select {
				case runs := <-replies:
					if runs != "1" {
						t.Errorf("the script: %s", runs)
					}
					return
				case <-time.After(20 * time.Millisecond):
				}
			}
		})
	}
}
