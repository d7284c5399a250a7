package guest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P6. Three sidecars poll the catalog. The others have no session there at rest, and still follow each change.
func TestMostSidecarsCostTheCatalogNothingAtRest(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const pollers, sidecars = 3, 25
	c := prepare(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames}, sidecars: sidecars, viewTTL: "1s", maxConnections: 64,
		ownServer: true, settings: map[string]string{"max_connections": "100"},
	})
	watcher := rig.Connect(t, c.server.AdminDSN())
	watching, stopWatching := context.WithCancel(t.Context())
	var most, mostOfAll int
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stopWatching()
	watch.Go(func() {
		const count = `select count(*) filter (where application_name = 'ringside catalog'), count(*)
from pg_stat_activity where backend_type = 'client backend'`
		for ; watching.Err() == nil; time.Sleep(10 * time.Millisecond) {
			var n, all int
			if err := watcher.QueryRow(context.Background(), count).Scan(&n, &all); err != nil {
				t.Error(err)
				return
			}
			most, mostOfAll = max(most, n), max(mostOfAll, all)
		}
	})
	ofPollers, ofOthers := rig.CountStatements(t, c.Plan.Catalog), rig.CountStatements(t, c.Plan.Catalog)
	for _, s := range c.sidecars {
		if c.Plan.Catalog = ofOthers.DSN; s.Name <= "a11" { // in the order of names: a1, a10, a11, a12
			c.Plan.Catalog = ofPollers.DSN
		}
		if rig.Must(t, s.Launch()); s == c.first() { // the others join its cluster all at once
			rig.Must(t, s.AwaitReady(t.Context()))
		}
	}
	for _, s := range c.sidecars {
		rig.Must(t, s.AwaitReady(t.Context()))
	}
	c.AwaitMembers()

	last := c.sidecars[sidecars-1]
	last.MustRun("shard", "set", "s1", "--max-connections", "60")
	epoch := last.Metric("ringside_topology_epoch")
	for _, s := range c.sidecars {
		rig.Await(t, s.Name+" has the change", func() bool { return s.Metric("ringside_topology_epoch") >= epoch })
	}
	rig.Eventually(t, func() error {
		if few, none := ofPollers.Sessions.Load(), ofOthers.Sessions.Load(); few > pollers || none > 0 {
			return fmt.Errorf("the pollers have %d sessions, and the others %d", few, none)
		}
		began, polled, sent := time.Now(), ofPollers.Statements.Load(), ofOthers.Statements.Load()
		rig.Await(t, "the pollers poll", func() bool { return ofPollers.Statements.Load() >= polled+20 })
		polled, sent = ofPollers.Statements.Load()-polled, ofOthers.Statements.Load()-sent
		seconds := time.Since(began).Seconds()
		cost := fmt.Sprintf("in %.1f s the pollers sent %d statements, and the others %d", seconds, polled, sent)
		if float64(polled) > 1.5*pollers*seconds || sent > 0 {
			return fmt.Errorf("too much: %s", cost)
		}
		t.Log(cost)
		return nil
	})
	stopWatching()
	watch.Wait()
	t.Logf("the server had at most %d sessions of the catalog, and %d in all", most, mostOfAll)
	if mostOfAll >= 97 { // the rest is reserved for superusers
		t.Error("the sidecars have filled the server")
	}
}

// Guards P6: while six other sidecars are starting, one more opens no session of the catalog.
func TestAStartingSidecarWaitsForItsTurn(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2})
	cache := rig.DialRedis(t, c.Plan.Caches[0].Addr, 0)
	var asked atomic.Int64
	c.Plan.Caches[0].Addr = rig.NewRelay(t, c.Plan.Caches[0].Addr, func() (toServer, toClient rig.Copier) {
		return rig.Observe(func(chunk []byte) error {
			asked.Add(int64(bytes.Count(chunk, []byte("ringside-start:6"))))
			return nil
		}), nil
	}).Addr()
	c.first().MustStart()
	turn := func(n int) string { return fmt.Sprint("rs:carry:ringside-start:", n) }
	for n := 1; n <= 6; n++ {
		cache.Want("OK", "SET", turn(n), "another sidecar")
	}
	catalog, second, before := rig.CountStatements(t, c.Plan.Catalog), c.sidecars[1], asked.Load()
	c.Plan.Catalog = catalog.DSN
	rig.Must(t, second.Launch())
	rig.Await(t, "it asks again", func() bool { return asked.Load() >= before+2 })
	if n := catalog.Statements.Load(); n > 0 {
		t.Errorf("it has sent the catalog %d statements before its turn", n)
	}
	cache.Want("1", "DEL", turn(4))
	rig.Must(t, second.AwaitReady(t.Context()))
	cache.AwaitReply("0", "EXISTS", turn(4))
	cache.Want("another sidecar", "GET", turn(5))
}
