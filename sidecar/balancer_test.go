package sidecar

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// balancedCluster has three shards with the table counters, and two sidecars whose balancers have short rounds.
type balancedCluster struct {
	cluster
	shards []*pgx.Conn
	stop   []func()
}

func newBalancedCluster(t *testing.T) *balancedCluster {
	c := &balancedCluster{}
	text := rig.Patient().YAML() + fmt.Sprintf(`view_ttl: 300ms
redis: { listen: "127.0.0.1:0" }
admin: { listen: "127.0.0.1:0" }
caches: [{ name: c1, addr: %q }]
keyspaces: [{ name: counter, pattern: "counter:{id:int}", table: counters, value: n, ttl: 1ms }]
shards:
`, rig.Redis(t).Addr())
	var dsn string
	for i := range 3 {
		dsn = rig.Postgres(t).Database(t)
		conn := rig.Connect(t, dsn)
		if _, err := conn.Exec(t.Context(), `create table public.counters (id bigint primary key, n bigint)`); err != nil {
			t.Fatal(err)
		}
		c.shards = append(c.shards, conn)
		text += fmt.Sprintf("  - { name: s%d, dsn: %q, max_connections: 8 }\n", i+1, dsn)
	}
	text += fmt.Sprintf("catalog: { dsn: %q }\n", dsn)
	for i, join := 0, ""; i < 2; i++ {
		cfg := load(t, t.TempDir(), text+fmt.Sprintf("gossip: { listen: \"127.0.0.1:0\", join: [%s] }\n", join))
		cfg.Name = fmt.Sprint("a", i+1)
		with := defaultSeams()
		with.timing, with.round = testTiming, 500*time.Millisecond
		s, err := wire(cfg, "v0", testLogger(t, cfg.Name), with)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() {
			if err := s.Run(ctx); err != nil {
				t.Errorf("Run: %v", err)
			}
		})
		c.sidecars, c.stop = append(c.sidecars, s), append(c.stop, func() { cancel(); running.Wait() })
		t.Cleanup(c.stop[i])
		for _, ready := range []<-chan struct{}{s.Ready(), s.peers.Ready()} {
			select {
			case <-ready:
			case <-time.After(rig.Limit):
				t.Fatalf("%s is not ready", cfg.Name)
			}
		}
		join = s.peers.Addr()
	}
	c.eventually(t, "both sidecars know each other", func(s *Sidecar) bool { return s.peers.Sidecars() == 2 })
	if _, err := c.sidecars[0].shards.Handlers().Attach(t.Context(), "counters"); err != nil {
		t.Fatal(err)
	}
	return c
}

func ownerOf(t *topology.Topology, id int64) uint16 {
	return t.ShardTable()[ring.NewHasher().Vnode(fmt.Append(nil, id))]
}

// await is eventually for conditions that are costly to check, and that may take several moves.
func (c *balancedCluster) await(t *testing.T, what string, is func(s *Sidecar) bool) {
	t.Helper()
	if err := rig.Poll(2*rig.Limit, func() error {
		if is(c.sidecars[0]) {
			return nil
		}
		time.Sleep(200 * time.Millisecond)
		return errors.New(what)
	}); err != nil {
		t.Fatalf("%v: %+v", err, balancerOf(t, c.sidecars[0]))
	}
}

// skewedIDs returns ids of which 80 % are on s1, and 10 % on each other shard.
func (c *balancedCluster) skewedIDs() (ids []int64) {
	left, top := []int{480, 60, 60}, c.sidecars[0].topology.Current()
	for id := int64(1); len(ids) < 600; id++ {
		if owner := ownerOf(top, id); left[owner] > 0 {
			ids, left[owner] = append(ids, id), left[owner]-1
		}
	}
	return ids
}

// traffic reads rows at random, all equally often and each from its shard, and writes rising values.
type traffic struct {
	ids          []int64
	through      atomic.Pointer[redis.Client]
	acknowledged map[int64]int64 // by id
	reads        atomic.Int64
}

func (w *traffic) write(ctx context.Context, id, n int64) error {
	err := w.through.Load().Set(ctx, fmt.Sprint("counter:", id), n, 0).Err()
	if err == nil {
		w.acknowledged[id] = n
	}
	return err
}

// run goes on after errors: a cut-over on a busy machine may turn a request away.
func (w *traffic) run(ctx context.Context) {
	pace := time.NewTicker(60 * time.Millisecond)
	defer pace.Stop()
	keys := make([]string, 100)
	for n := int64(1); ctx.Err() == nil; n++ {
		for i, at := range rand.Perm(len(w.ids))[:len(keys)] {
			keys[i] = fmt.Sprint("counter:", w.ids[at])
		}
		if w.through.Load().MGet(ctx, keys...).Err() == nil {
			w.reads.Add(int64(len(keys)))
		}
		_ = w.write(ctx, w.ids[rand.IntN(len(w.ids))], n)
		<-pace.C
	}
}

func balancerOf(t *testing.T, s *Sidecar) admin.BalancerStatus {
	t.Helper()
	status, err := s.balancer.Status(t.Context())
	if err != nil {
		t.Log(err)
	}
	return status
}

func TestTheBalancerEvensOutSkewedLoadAndThenRests(t *testing.T) {
	t.Parallel()
	c := newBalancedCluster(t)
	rig.Soak(t)
	var clients []*redis.Client
	for _, s := range c.sidecars {
		client := redis.NewClient(&redis.Options{Addr: s.proxy.Addr().String(), ReadTimeout: rig.Limit, MaxRetries: -1})
		defer client.Close()
		clients = append(clients, client)
	}
	w := &traffic{ids: c.skewedIDs(), acknowledged: map[int64]int64{}}
	w.through.Store(clients[1])
	top := c.sidecars[0].topology.Current()
	byShard, keys := make([][]int64, len(c.shards)), []string{}
	for _, id := range w.ids {
		owner := ownerOf(top, id)
		byShard[owner], keys, w.acknowledged[id] = append(byShard[owner], id), append(keys, fmt.Sprint("counter:", id)), 0
	}
	for i, conn := range c.shards {
		if _, err := conn.Exec(t.Context(), `insert into public.counters (id, n) select unnest($1::bigint[]), 0`,
			byShard[i]); err != nil {
			t.Fatal(err)
		}
	}
	c.eventually(t, "all shards are done with the topology", func(s *Sidecar) bool {
		now := s.topology.Current()
		return !slices.ContainsFunc(now.Shards, func(sh topology.Shard) bool {
			view, _ := s.fleet.Confirmation(sh.Name).View()
			return view.Epoch != now.Epoch || view.Phase != shard.Done
		})
	})
	rig.Must(t, clients[1].MGet(t.Context(), keys...).Err())

	// The idle sidecar plans by the other's load.
	var flows []string
	for _, s := range c.sidecars {
		plan, err := s.shards.Handlers().Plan(t.Context(), admin.MoveRequest{ByLoad: true})
		if err != nil || plan.Load.Sidecars != 2 || len(plan.Flows) != 2 || plan.Shards[0].Load < 4*plan.Shards[1].Load {
			t.Fatalf("the plan of %s: %+v, %v", s.cfg.Name, plan, err)
		}
		flows = append(flows, fmt.Sprint(plan.Shards[0].VnodesThen, plan.Shards[1].VnodesThen, plan.Shards[2].VnodesThen))
	}
	if flows[0] != flows[1] {
		t.Errorf("the sidecars plan differently: %q", flows)
	}

	ctx, stopTraffic := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stopTraffic()
	running.Go(func() { w.run(ctx) })
	if status := balancerOf(t, c.sidecars[0]); status.On || status.State != admin.BalancerOff {
		t.Fatalf("at first: %+v", status)
	}
	if _, err := c.sidecars[0].balancer.Switch(t.Context(), true); err != nil {
		t.Fatal(err)
	}

	// All rows are equally popular, so a shard's share of the rows is its share of the load.
	var status admin.BalancerStatus
	rows := make([]int, len(c.shards))
	balanced := func(s *Sidecar) bool {
		if status = balancerOf(t, s); status.State != admin.BalancerBalanced {
			return false
		}
		within := true
		for i, conn := range c.shards {
			if err := conn.QueryRow(t.Context(), `select count(*) from public.counters`).Scan(&rows[i]); err != nil {
				t.Fatal(err)
			}
			within = within && math.Abs(float64(3*rows[i])/float64(len(w.ids))-1) <= 0.15
		}
		return within
	}
	c.await(t, "the balancer has moved rows", func(s *Sidecar) bool {
		last := balancerOf(t, s).LastMove
		return last != nil && last.State == "done"
	})
	c.await(t, "every shard is within 15 % of its share", balanced)
	t.Logf("rows %v: %+v, %+v", rows, status, status.LastMove)
	plan, err := c.sidecars[0].shards.Handlers().Plan(t.Context(), admin.MoveRequest{})
	if err != nil || !strings.Contains(strings.Join(plan.Notes, "\n"), "undoes what the balancer has done") {
		t.Errorf("a plan by vnodes does not warn: %q, %v", plan.Notes, err)
	}

	// The other sidecar takes over, and has nothing to move either.
	acting := 0
	if status.Sidecar == "a2" {
		acting = 1
	}
	w.through.Store(clients[1-acting])
	c.stop[acting]()
	c.sidecars = c.sidecars[1-acting:][:1]
	c.await(t, "it acts", func(s *Sidecar) bool { return balanced(s) && status.Sidecar == s.cfg.Name })
	last, reads := status.LastMove.ID, w.reads.Load()
	c.await(t, "three times the patience has passed", func(*Sidecar) bool { return w.reads.Load() > reads+10_000 })
	if c.await(t, "it is still balanced", balanced); status.LastMove.ID != last || last > 3 {
		t.Errorf("move %d, and then %+v", last, status.LastMove)
	}

	c.await(t, "its metrics show the load", func(s *Sidecar) bool {
		response, err := http.Get("http://" + s.admin.Addr() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		return err == nil && bytes.Contains(text, []byte(`ringside_balancer_load_ratio{shard="s1"}`))
	})

	stopTraffic()
	running.Wait()
	for _, conn := range c.shards {
		found, _ := conn.Query(t.Context(), `select id, n from public.counters`)
		var id, n int64
		if _, err := pgx.ForEachRow(found, []any{&id, &n}, func() error {
			if want, first := w.acknowledged[id]; !first || n < want {
				t.Errorf("row %d has %d, want %d, on one shard only", id, n, want)
			}
			delete(w.acknowledged, id)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	if len(w.acknowledged) > 0 {
		t.Errorf("rows are lost: %v", w.acknowledged)
	}
}
