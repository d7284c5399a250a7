package apps

import (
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

// durable has a Redis keep all that it has acknowledged.
const durable = "--appendonly yes --appendfsync always"

// startAtDefaults starts cache servers and two sidecars, with the program's default limits. Database 1 is on the first
// server, which has the arguments args.
func startAtDefaults(t *testing.T, caches int, args, config string) *rig.Cluster {
	t.Helper()
	return rig.StartDemo(t, func(o *localcluster.Options) {
		o.Config, o.Caches, o.Shards, o.Rows, o.Databases = config, caches, 1, 0, map[int]string{1: "c1"}
		o.CacheArgs = map[string][]string{"c1": strings.Fields(args)}
	})
}

// A server that is slow answers each command once, and late.
func TestCommandsWaitForAServerThatStandsStill(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for name, caches := range map[string]int{"the only server": 1, "one of three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startAtDefaults(t, caches, durable, "")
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
