package sidecar

import (
	"maps"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/redisinfo"
	"ringside/internal/rig"
	"ringside/internal/wait"
	"ringside/sidecar/internal/reconcile"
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
	count := func() map[string]int64 {
		info, err := clients[0].Info(t.Context(), "commandstats").Result()
		rig.Must(t, err)
		return redisinfo.Calls(info)
	}
	// awaitBriefProbes returns the commands that the sidecars have sent meanwhile.
	awaitBriefProbes := func(fromEach int64) (sent map[string]int64) {
		before := count()
		rig.Await(t, "the idle sidecars probe", func() bool {
			sent = count()
			before["info"]++ // this test's own
			for command, n := range before {
				sent[command] -= n
			}
			return sent["mget"] >= fromEach*idle
		})
		return sent
	}
	awaitBriefProbes(10)
	began := time.Now()
	sent := awaitBriefProbes(30)
	period := time.Since(began)
	var all int64
	for _, n := range sent {
		all += n
	}
	// A poller sends three commands in each probe, and each second an INFO and two for the copy of the topology.
	roundsOfPollers := func(every time.Duration) int64 { return wait.Pollers * (int64(period/every) + 1) }
	fullProbes := min(sent["rpushx"], roundsOfPollers(reconcile.ProbeInterval))
	copyChecks := min(sent["getrange"], roundsOfPollers(time.Second))
	ofPollers := 3*fullProbes + 2*copyChecks + roundsOfPollers(time.Second)
	perSecond := float64(all-ofPollers) / period.Seconds() / idle
	maps.DeleteFunc(sent, func(_ string, n int64) bool { return n == 0 })
	if t.Logf("an idle sidecar sends %.1f commands a second; all sent %v in %v", perSecond, sent, period); perSecond > 6 {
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
