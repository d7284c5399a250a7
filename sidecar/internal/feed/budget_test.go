package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// budgetCluster simulates many sidecars on one shard. Each has a fleet that connects through the catalog's connect
// semaphore. The test plays gossip: it tells each sidecar, with a delay, how many there are.
type budgetCluster struct {
	t       *testing.T
	shard   origin.ShardConfig
	catalog string
	ks      *keyspace.Keyspace
	keys    []keyspace.Key

	mu    sync.Mutex
	sides map[*budgetSide]bool // the sidecars that gossip reports as alive
}

type budgetSide struct {
	fleet   *origin.Fleet
	catalog *Catalog
	stop    context.CancelFunc
	ended   chan error
	served  atomic.Int64
	shed    atomic.Int64
}

var budgetView = shard.View{Epoch: 3, Phase: shard.Done}

func newBudgetCluster(t *testing.T, budget int) *budgetCluster {
	t.Helper()
	c := &budgetCluster{t: t, catalog: rig.Postgres(t).Database(t), sides: map[*budgetSide]bool{}}
	c.shard = origin.ShardConfig{Name: "s1", DSN: rig.Postgres(t).Database(t), MaxConnections: budget}
	conn := rig.Connect(t, c.shard.DSN+"&application_name=watcher")
	const schema = `create table users (id bigint primary key, name text);
		insert into users select n, 'u' from generate_series(1, 64) n`
	if _, err := conn.Exec(t.Context(), schema); err != nil {
		t.Fatal(err)
	}
	ks, err := keyspace.Compile(keyspace.Spec{Name: "user", Pattern: "user:{id:int}", Table: "users", TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	set, err := keyspace.NewSet([]*keyspace.Keyspace{ks})
	if err != nil {
		t.Fatal(err)
	}
	c.ks = ks
	for _, text := range []string{"user:1", "user:2", "user:3", "user:4"} {
		var k keyspace.Key
		if _, err := set.Match(ring.NewHasher(), []byte(text), &k); err != nil {
			t.Fatal(err)
		}
		c.keys = append(c.keys, k.Clone())
	}
	first := origin.New(origin.Config{}, nil, nil)
	defer first.Close()
	if err := first.Apply([]origin.ShardConfig{c.shard}); err != nil {
		t.Fatal(err)
	}
	vnodes := make([]uint16, ring.Vnodes)
	for i := range vnodes {
		vnodes[i] = uint16(i)
	}
	if err := first.Install(t.Context(), "s1", budgetView, nil, vnodes); err != nil {
		t.Fatal(err)
	}
	return c
}

// newSide makes a sidecar that has connected to the catalog, as a real one does first.
func (c *budgetCluster) newSide() *budgetSide {
	s := &budgetSide{catalog: NewCatalog(c.catalog, slog.New(slog.DiscardHandler)), ended: make(chan error, 1)}
	if _, err := s.catalog.Get(c.t.Context()); err != nil {
		c.t.Error(err)
	}
	return s
}

// start starts a sidecar, which assumes that it is alone until it hears of the others.
func (c *budgetCluster) start(s *budgetSide) {
	s.fleet = origin.New(origin.Config{ConnectTimeout: 20 * time.Second}, nil, nil) // allow for a busy machine
	s.fleet.GuardDoors(s.catalog.Admit)
	s.fleet.SetLimit("s1", origin.Share(c.shard.MaxConnections, 1))
	if err := s.fleet.Apply([]origin.ShardConfig{c.shard}); err != nil {
		c.t.Error(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.stop = cancel
	go func() { s.ended <- s.fleet.Run(ctx) }()
	c.mu.Lock()
	c.sides[s] = true
	c.mu.Unlock()
}

func (c *budgetCluster) end(s *budgetSide) {
	c.mu.Lock()
	delete(c.sides, s)
	c.mu.Unlock()
	s.stop()
	if err := <-s.ended; err != nil {
		c.t.Error(err)
	}
	s.fleet.Close()
	s.catalog.Close()
}

// gossip tells the sidecars how many there are, one by one with random delays, until ctx ends.
func (c *budgetCluster) gossip(ctx context.Context) {
	for ctx.Err() == nil {
		c.mu.Lock()
		n := len(c.sides)
		var all []*budgetSide
		for s := range c.sides {
			all = append(all, s)
		}
		c.mu.Unlock()
		for _, s := range all {
			s.fleet.SetLimit("s1", origin.Share(c.shard.MaxConnections, n))
			time.Sleep(time.Duration(rand.N(10)) * time.Millisecond)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// work reads rows one after another until ctx ends.
func (c *budgetCluster) work(ctx context.Context, s *budgetSide, pause time.Duration) {
	for ctx.Err() == nil {
		_, _, err := s.fleet.Load(ctx, "s1", c.ks, c.keys[:1])
		switch {
		case err == nil:
			s.served.Add(1)
		case errors.Is(err, shard.ErrOverloaded):
			s.shed.Add(1)
		case ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded): // a busy machine may time out
			c.t.Errorf("neither served nor shed: %v", err)
		}
		time.Sleep(pause)
	}
}

// watch polls the sidecars' sessions until ctx ends. pg_stat_activity is not a snapshot, so most, the peak number of
// concurrent sessions, counts only those listed in two successive polls. listed is the longest single list.
func (c *budgetCluster) watch(ctx context.Context, conn *pgx.Conn) (most, listed, polls int) {
	last := map[int32]bool{}
	for ctx.Err() == nil {
		var pids []int32
		const query = `select coalesce(array_agg(pid), '{}') from pg_stat_activity
			where application_name = 'ringside' and datname = current_database()`
		if err := conn.QueryRow(context.Background(), query).Scan(&pids); err != nil {
			c.t.Error(err)
			break
		}
		both, now := 0, map[int32]bool{}
		for _, pid := range pids {
			now[pid] = true
			if last[pid] {
				both++
			}
		}
		most, listed, polls, last = max(most, both), max(listed, len(pids)), polls+1, now
		time.Sleep(time.Millisecond)
	}
	return most, listed, polls
}

// Guards P6: the sessions of all sidecars together never exceed the budget, and every sidecar is served. That holds
// when all start at once and each assumes it is alone, when some restart, and with more sidecars than sessions.
func TestTheBudgetOfTheClusterIsNeverExceeded(t *testing.T) {
	budget := rig.Size(10, 40)
	sidecars := budget
	c := newBudgetCluster(t, budget)
	watcher := rig.Connect(t, c.shard.DSN+"&application_name=watcher")
	watching, stopWatching := context.WithCancel(context.Background())
	var most, listed, polls int
	var watch sync.WaitGroup
	watch.Go(func() { most, listed, polls = c.watch(watching, watcher) })

	ctx, cancel := context.WithCancel(context.Background())
	var background sync.WaitGroup
	background.Go(func() { c.gossip(ctx) })
	type running struct {
		side    *budgetSide
		stop    context.CancelFunc
		callers *sync.WaitGroup
	}
	all := make([]running, sidecars)
	each := func(which []running, do func(r *running)) {
		var wg sync.WaitGroup
		for i := range which {
			wg.Go(func() { do(&which[i]) })
		}
		wg.Wait()
	}
	start := func(which []running) {
		for i := range which {
			which[i].side = c.newSide()
		}
		each(which, func(r *running) {
			s := r.side
			c.start(s)
			working, stop := context.WithCancel(ctx)
			r.stop, r.callers = stop, &sync.WaitGroup{}
			r.callers.Go(func() { c.work(working, s, 100*time.Millisecond) })
		})
	}
	end := func(r *running) {
		r.stop()
		r.callers.Wait()
		c.end(r.side)
	}
	served := func(what string) {
		t.Helper()
		since := make([]int64, len(all))
		for i := range all {
			since[i] = all[i].side.served.Load()
		}
		began := time.Now()
		for i := range all {
			if err := rig.Poll(rig.Limit, func() error {
				if s := all[i].side; s.served.Load() < since[i]+3 {
					return fmt.Errorf("%s: sidecar %d is not served: %+v", what, i, s.fleet.Pools()[0])
				}
				return nil
			}); err != nil {
				t.Error(err)
				return
			}
		}
		t.Logf("%s: all were served within %v", what, time.Since(began))
	}
	start(all)
	served("all started at once")
	each(all[:sidecars*3/10], end)
	start(all[:sidecars*3/10])
	served("some started again")
	all = append(all, make([]running, sidecars/5)...)
	start(all[sidecars:])
	served("more sidecars than sessions")
	each(all[sidecars:], end)
	all = all[:sidecars]
	served("as before")
	cancel()
	each(all, end)
	background.Wait()
	stopWatching()
	watch.Wait()
	t.Logf("%d sessions at a time at most, %d listed, in %d looks", most, listed, polls)
	if most > budget || most < budget/2 || polls < 100 {
		t.Errorf("%d sessions were seen at a time in %d looks, the budget is %d", most, polls, budget)
	}
}
