package sidecar

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/operator"
	"ringside/sidecar/topology"
)

// put writes keys through a sidecar.
func put(t *testing.T, s *Sidecar, keys int) {
	t.Helper()
	client := rig.DialRedis(t, s.proxy.Addr().String(), 0).Client
	for i := range keys {
		if err := client.Set(t.Context(), fmt.Sprint("k", i), i, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
}

// missing is how many of the keys that put wrote cannot be read any more.
func missing(t *testing.T, s *Sidecar, keys int) int {
	t.Helper()
	client := rig.DialRedis(t, s.proxy.Addr().String(), 0).Client
	lost := 0
	for i := range keys {
		got, err := client.Get(t.Context(), fmt.Sprint("k", i)).Result()
		if err != nil && err != redis.Nil {
			t.Fatal(err)
		}
		if got != fmt.Sprint(i) {
			lost++
		}
	}
	return lost
}

// Of two topologies of one epoch one is displaced. No key may have moved by it before that is known.
func TestChangesAtTheSameTimeLoseNoKeys(t *testing.T) {
	t.Parallel()
	const keys = 500
	c := newCluster(t, 2, 3)
	put(t, c.sidecars[0], keys)
	weigh := func(i int) error {
		want := admin.Change{Verb: admin.WeighCache, Name: fmt.Sprintf("c%d", i+2), Weight: 3}
		_, err := c.sidecars[i].caches.Change(t.Context(), want)
		if errors.Is(err, operator.ErrNotSpread) { // the change is made, and must lose no key whether it stays or not
			return nil
		}
		return err
	}
	var both sync.WaitGroup
	var outcomes [2]error
	for i := range outcomes {
		both.Go(func() { outcomes[i] = weigh(i) })
	}
	both.Wait()
	for i, err := range outcomes {
		// The displaced change is refused while the other one is carried out.
		if _, refused := errors.AsType[*topology.Refusal](err); refused && outcomes[1-i] == nil {
			c.eventually(t, "the other change is done", settled)
			err = weigh(i)
		}
		rig.Must(t, err)
	}
	c.eventually(t, "the changes are done", settled)
	if lost := missing(t, c.sidecars[0], keys); lost > 0 {
		t.Errorf("%d keys are lost", lost)
	}
}

// The topology that the starting sidecar has kept names an earlier process, and the server has evicted its marker.
func TestAStartingSidecarEmptiesNoServerThatOthersUse(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 1)
	put(t, c.sidecars[0], 10)
	kept, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: c.redis[0].Addr(), Weight: 1, RunID: "earlier", Gen: 1}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	late := startAlone(t, kept, "127.0.0.1:1", fmt.Sprintf("caches: [{ name: c1, addr: %q }]\n", c.redis[0].Addr()))
	(&cluster{sidecars: []*Sidecar{late}}).awaitPasses(t)
	if len(keysOn(t, c.redis[0])) != 10 {
		t.Error("the server was emptied")
	}
	if now := late.topology.Current().Epoch; now != 1 {
		t.Errorf("epoch 1 became %d", now)
	}
}

// startAlone starts a sidecar that has kept a topology and does not find the others at join.
func startAlone(t *testing.T, kept *topology.Topology, join, more string) *Sidecar {
	t.Helper()
	dir := t.TempDir()
	if err := topology.Save(filepath.Join(dir, "topology"), kept); err != nil {
		t.Fatal(err)
	}
	s, err := New(load(t, dir, fmt.Sprintf("redis: { listen: \"127.0.0.1:0\" }\nadmin: { listen: \"127.0.0.1:0\" }\n"+
		"gossip: { listen: \"127.0.0.1:0\", join: [%q] }\n", join)+more), "v0", testLogger(t, "late"))
	if err != nil {
		t.Fatal(err)
	}
	runUntilEnd(t, s)
	return s
}

// Cache servers have heard of the lost topology, so no sidecar with an older one may use them for plain keys.
func TestATopologyThatIsLostWithItsMakerIsOvertaken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, 2)
	put(t, c.sidecars[0], 10)
	var stray string
	keyspaces := c.sidecars[0].cfg.Set()
	for i := 0; stray == ""; i++ {
		if l, err := c.sidecars[0].topology.Current().Locate(keyspaces, fmt.Append(nil, "stray", i)); err == nil && l.Cache == "c2" {
			stray = fmt.Sprint("stray", i)
		}
	}
	for _, r := range c.redis {
		db := redis.NewClient(&redis.Options{Addr: r.Addr()})
		defer db.Close()
		if err := db.Set(t.Context(), topology.MarkerName, "50", 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	db := redis.NewClient(&redis.Options{Addr: c.redis[0].Addr()})
	defer db.Close()
	if err := db.Set(t.Context(), stray, "by the lost topology", 0).Err(); err != nil {
		t.Fatal(err)
	}
	rig.DialRedis(t, c.sidecars[1].proxy.Addr().String(), 0).AwaitReply("1", "GET", "k1")
	c.eventually(t, "the topology is later than the lost one", func(s *Sidecar) bool { return s.topology.Current().Epoch > 50 })
	c.eventually(t, "all servers were searched", settled)
	if lost := missing(t, c.sidecars[0], 10); lost > 0 {
		t.Errorf("%d keys are lost", lost)
	}
	want := topology.Strays{Count: 1, Names: fmt.Sprintf("%q", stray)}
	if got := server(c.sidecars[0], "c1").Strays; db.Exists(t.Context(), stray).Val() != 1 || got != want {
		t.Errorf("what the lost topology had written elsewhere must stay, and be named: %+v", got)
	}
}

// TestAServerOfAnotherRingJoins: it was in one that had come further, so it has heard of a later epoch.
func TestAServerOfAnotherRingJoins(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 1)
	other := rig.Redis(t)
	db := redis.NewClient(&redis.Options{Addr: other.Addr()})
	defer db.Close()
	if err := db.Set(t.Context(), topology.MarkerName, "50 49:handed", 0).Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.sidecars[0].caches.Change(t.Context(), admin.Change{Verb: admin.AddCache, Name: "c2", Addr: other.Addr(), Weight: 1, Flush: true}); err != nil {
		t.Fatal(err)
	}
	c.eventually(t, "it joins", in("c2", topology.Active))
}
