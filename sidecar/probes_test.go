package sidecar

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/redisinfo"
	"ringside/internal/rig"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// Guards that an idle sidecar sends a cache server at most 6 commands a second, and that the idle ones, which are the
// majority, still find what only a full probe shows.
func TestIdleSidecarsProbeBriefly(t *testing.T) {
	t.Parallel()
	const idle = wait.Pollers + 2
	c := newCluster(t, wait.Pollers+idle, 3)
	c.eventually(t, "settled", settled)
	clients := make([]*redis.Client, len(c.redis))
	for i, r := range c.redis {
		clients[i] = redis.NewClient(&redis.Options{Addr: r.Addr()})
		defer clients[i].Close()
	}

	t.Log("the commands, as the server counts them")
	count := func() (all, brief int64) {
		info, err := clients[0].Info(t.Context(), "stats", "commandstats").Result()
		rig.Must(t, err)
		return cache.InfoNumber(info, "total_commands_processed"), redisinfo.Calls(info)["mget"]
	}
	awaitBriefProbes := func(fromEach int64) {
		_, before := count()
		rig.Await(t, "the idle sidecars probe", func() bool {
			time.Sleep(time.Second) // this test's own commands count too
			_, now := count()
			return now-before >= fromEach*idle
		})
	}
	awaitBriefProbes(10)
	began := time.Now()
	before, _ := count()
	awaitBriefProbes(25)
	after, _ := count()
	// A poller sends 16 commands a second in its probes, and 2 for the copy of the topology.
	const ofPoller, ofTest = 18, 1
	perSecond := (float64(after-before)/time.Since(began).Seconds() - wait.Pollers*ofPoller - ofTest) / idle
	if t.Logf("an idle sidecar sends %.1f commands a second", perSecond); perSecond > 6 {
		t.Error("that is more than 6")
	}

	t.Log("a full server, for which no sidecar votes in a cluster without rows")
	refuses := func(word string) func(*Sidecar) bool {
		return func(s *Sidecar) bool { return s.prober.Conditions()["c1"].Refuses == word }
	}
	rig.Must(t, clients[0].Do(t.Context(), "CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", "1").Err())
	c.eventually(t, "c1 is full", refuses("OOM"))
	rig.Must(t, clients[0].ConfigSet(t.Context(), "maxmemory", "0").Err())
	c.eventually(t, "c1 has room", refuses(""))

	t.Log("a server that becomes a replica")
	rig.Must(t, clients[1].ReplicaOf(t.Context(), "127.0.0.1", "1").Err())
	c.eventually(t, "c2 is down", in("c2", topology.Down))
}
