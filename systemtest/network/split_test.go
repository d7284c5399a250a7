package network

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// The tests of this file guard P3, P4 and P9 with a workload: no read is stale, no acknowledged write is lost, and no
// lock has two holders.

func TestASilentRedisKeepsItsKeys(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startCluster(t, layout{}))
	heal := w.isolate(w.caches[2].host)
	w.endure(11*time.Second, causes{w.pods[0]: {"cache server c3 is down"}})
	heal()
	w.finish()
}

func TestARedisWhoseNameIsUnknownKeepsItsKeys(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startCluster(t, layout{}))
	c3 := w.caches[2]
	w.names.set(c3.dnsName())
	c3.resetConnections()
	w.endure(3*time.Second, causes{w.pods[0]: {c3.dnsName(), "no such host"}})
	w.names.set(c3.dnsName(), c3.addr)
	w.finish()
}

func TestAZoneSplit(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startCluster(t, layout{}))
	w.splitZones(35 * time.Second)
	w.finish()
}

// The split lasts until gossip has given the silent peers up.
func TestAZoneSplitEndsTheServingOfRows(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startServing(t))
	w.splitZones(25 * time.Second)
	w.finish()
}

// The sidecar still has its peers, and the only way to c3.
func TestPeersThatReachTheShardEndTheServingOfRows(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startServing(t))
	a1, a2, a3 := w.pods[0], w.pods[1], w.pods[2]
	replaceRows := w.cacheQuietRows(a3, a1)
	healShards := w.cut([]*host{a3.host}, []*host{w.shards[0].host, w.shards[1].host})
	healCache := w.cut([]*host{a1.host, a2.host}, []*host{w.caches[2].host})
	w.endure(10*time.Second, causes{a1: {"shard s2 is down for sidecar a3"}})
	replaceRows()
	healCache()
	healShards()
	w.finish()
}

// startServing starts a cluster with when_shard_unreachable: serve, and with every way to read a cached row.
func startServing(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, layout{})
	c.editConfig("when_shard_unreachable: refuse", "when_shard_unreachable: serve")
	c.editConfig("ttl: 10m }", "ttl: 10m, sql_reads: cached, near: 20ms }")
	c.start()
	c.pods[0].ringside("table", "uncache", "users", "--wait").Succeeds()
	return c
}

// splitZones cuts a3 and c3 off from all other hosts for a while.
func (w *workload) splitZones(d time.Duration) {
	w.t.Helper()
	a1, a3 := w.pods[0], w.pods[2]
	replaceRows := w.cacheQuietRows(a3, a1)
	heal := w.isolate(a3.host, w.caches[2].host)
	w.endure(d, causes{
		a1: {"cache server c3 is down"},
		a3: {"shard s1 is down", "cache server c1 is down", "sidecar a3 seems cut off"},
	})
	replaceRows()
	heal()
}

// cacheQuietRows has the reader cache rows that no other client uses, since a busy row may have no copy when a fault
// begins. The returned function replaces each row through the writer, and then checks what the reader says.
func (w *workload) cacheQuietRows(reader, writer *pod) (replace func()) {
	w.t.Helper()
	const first, count = 100, 20
	var checks []func()
	for id := first; id < first+count; id++ {
		key := fmt.Sprint("user:", id)
		writer.execute("INSERT INTO users VALUES ($1, 0)", id)
		reads := reader.userReads(id)
		rig.Await(w.t, key+" is cached for longer than any fault lasts", func() bool {
			for _, read := range reads {
				_, _ = read() // only the copy counts
			}
			return reader.redis.Client.TTL(w.t.Context(), key).Val() > rig.Limit
		})
		checks = append(checks, func() {
			for how, read := range reads {
				if version, err := read(); err == nil && version != 1 {
					w.violated("stale reads by "+how, "%s is %d at %s", key, version, reader.name)
				}
			}
		})
	}
	return func() {
		for id := first; id < first+count; id++ {
			writer.execute("UPDATE users SET version = 1 WHERE id = $1", id)
		}
		var checking sync.WaitGroup
		for _, check := range checks {
			checking.Go(check)
		}
		checking.Wait()
	}
}

func TestOneWayCuts(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	w := startWorkload(startCluster(t, layout{}))
	a1, a2, a3 := w.pods[0], w.pods[1], w.pods[2]
	for _, cut := range []struct {
		from  *host
		to    []*host
		lasts time.Duration
		cause string
	}{
		{w.caches[2].host, []*host{a1.host, a2.host}, 15 * time.Second, "cache server c3 is down for 2 of 3 sidecars"},
		{a2.host, []*host{w.shards[1].host}, 10 * time.Second, "shard s2 is down for sidecar a2"},
		{w.shards[0].host, []*host{a3.host}, 10 * time.Second, "shard s1 is down for sidecar a3"},
		{a3.host, []*host{a1.host, a2.host}, 25 * time.Second, "sidecar a3 does not answer"},
	} {
		w.awaitWell()
		w.awaitProgress()
		heal := w.cutOneWay([]*host{cut.from}, cut.to)
		w.endure(cut.lasts, causes{a1: {cut.cause}})
		heal()
	}
	w.finish()
}

// A blocking command needs a connection of its own, which must outlast a lost SYN or a lost answer of a name server.
func TestPacketLoss(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	const clients = 300
	w := startWorkload(startCluster(t, layout{}))
	heal := w.lose(2)
	var blocked sync.WaitGroup
	for i := range clients {
		client := w.pods[i%len(w.pods)].newRedisClient()
		blocked.Go(func() {
			// The wait is long, so that most clients cannot take over the connection of an earlier one.
			if reply := client.Try("BLPOP", fmt.Sprint("queue:", i), 10); reply != rig.NilReply {
				w.violated("failures of BLPOP", "%s", reply)
			}
		})
		time.Sleep(30 * time.Millisecond)
	}
	blocked.Wait()
	heal()
	w.finish()
}

// causes has the texts by which the status of each pod must name a fault.
type causes map[*pod][]string

// noticeWithin is how long after the start of a fault a status may still say that all is well.
const noticeWithin = 8 * time.Second

// endure lets a fault that has just begun last for d, and until each pod's status has named the cause.
func (w *workload) endure(d time.Duration, want causes) {
	began := time.Now()
	var watching sync.WaitGroup
	for p, texts := range want {
		watching.Go(func() {
			for named := false; !named || time.Since(began) < d; time.Sleep(500 * time.Millisecond) {
				elapsed := time.Since(began)
				status := p.status()
				named = named || rig.ContainsAll(status, texts...)
				mustKnow := named || elapsed > noticeWithin
				if mustKnow && strings.HasPrefix(status, allIsWell) {
					w.violated("statuses that hide a fault", "%s, %v into %v: %s", p.name, elapsed, texts, status)
				}
				if !named && elapsed > d+rig.Limit/4 {
					w.t.Errorf("want %q in the status of %s:\n%s", texts, p.name, status)
					return
				}
			}
		})
	}
	watching.Wait()
}
