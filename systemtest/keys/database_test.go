package keys

import (
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// someKeys is several pages of SCAN, so that the copy of a database can be stopped halfway.
const someKeys = 2500

// A tenant is database 1, on c1 at first, with a bank in it. Databases 2 on c1 and 3 on c2 must not notice its move.
type tenant struct {
	*cluster
	*bank
	data dataset
}

func (c *cluster) database(db int) *redis.Client {
	return rig.DialRedis(c.t, c.asked.Redis, db).Client
}

// held returns how many keys a server has in a database.
func (c *cluster) held(server string, db int) int64 {
	c.t.Helper()
	n, err := rig.DialRedis(c.t, c.server(server).process.Addr(), db).Client.DBSize(c.t.Context()).Result()
	rig.Must(c.t, err)
	return n
}

func (c *cluster) awaitDown(name string) {
	c.t.Helper()
	rig.Await(c.t, name+" is down", func() bool { return c.changesAt(c.asked).server(name).State == "down" })
}

func (c *cluster) moveIn() *tenant {
	c.t.Helper()
	for db, server := range map[int]string{1: "c1", 2: "c1", 3: "c2"} {
		c.asked.Run("database", "move", strconv.Itoa(db), "--to", server, "--wait").Succeeds()
		rig.Must(c.t, c.database(db).Set(c.t.Context(), "rs:ring", db, 0).Err())
	}
	c.awaitRest()
	data := fill(c.t, c.database(1), someKeys, 0)
	data["rs:ring"] = "1"
	return &tenant{cluster: c, data: data, bank: c.openBank(1)}
}

// wantOn ends the bank, and checks that one server alone has database 1, with all its keys and none of ringside's.
func (c *tenant) wantOn(name string) {
	c.t.Helper()
	c.finish()
	c.wantTidy()
	for _, s := range c.Running() {
		wantSameKeys(c.t, "GET through "+s.Name, c.data.found(c.t, rig.DialRedis(c.t, s.Redis, 1).Client), c.data.keys())
	}
	for _, s := range c.livingServers() {
		if n := c.held(s.name, 1); (n > 0) != (s.name == name) {
			c.t.Errorf("%s has %d keys of database 1, which is to be on %s", s.name, n, name)
		}
	}
	own, err := c.database(1).Keys(c.t.Context(), "rs:*").Result()
	rig.Must(c.t, err)
	wantSameKeys(c.t, "KEYS rs:*", own, []string{"rs:ring"})
}

// wantUntouched checks databases other than 1.
func (c *tenant) wantUntouched(numbers ...int) {
	c.t.Helper()
	for _, db := range numbers {
		got := readValues(c.t, c.database(db))
		if len(got) != 1 || got["rs:ring"].content != strconv.Quote(strconv.Itoa(db)) {
			c.t.Errorf("database %d has %v", db, got)
		}
	}
}

// P9, H1, H4: no command fails, no script or transaction is torn, and every value and expiry arrives exactly.
func TestDatabaseMovesUnderLoad(t *testing.T) {
	t.Parallel()
	c := startCluster(t, layout{servers: 2, sidecars: 2}).moveIn()
	c.asked.Run("database", "move", "4", "--to", "c1", "--wait").Succeeds()
	writeEveryType(t, c.database(4), "", rig.Size(1000, largeElements))
	values := readValues(t, c.database(4))
	rig.Must(t, c.server("c1").direct.FunctionLoad(t.Context(),
		"#!lua name=jobs\nredis.register_function('size', function() return redis.call('DBSIZE') end)").Err())

	trap := c.trapAt(beforeHold)
	move := c.asked.Begin("database", "move", "1", "--to", "c2", "--wait")
	trap.await()
	c.awaitBusiness() // which makes the copies old
	trap.release()
	move().Succeeds("database 1 is on c2")
	c.awaitBusiness()
	c.wantUntouched(2, 3)
	if c.held("c1", 2) != 1 || c.held("c1", 1) != 0 {
		t.Error("c1 has lost database 2, or still has database 1")
	}

	// A drain moves several databases and a share of database 0 at once.
	c.asked.Run("database", "move", "1", "--to", "c1", "--wait").Succeeds()
	spread := fill(t, c.asked.Client, someKeys, 0)
	c.asked.Run("cache", "drain", "c1", "--wait").Succeeds("c1 is drained")
	c.wantOn("c2")
	c.wantUntouched(2, 3)
	c.wantReadable(spread)
	if got := readValues(t, c.database(4)); !maps.Equal(got, values) {
		wantSameValues(t, got, values)
		t.Error("database 4 is not exactly as it was")
	}
	if n, err := c.database(4).FCall(t.Context(), "size", nil).Int(); n != len(values) {
		t.Errorf("FCALL: %d, %v", n, err)
	}
	if left := c.server("c1").info("db2") + c.server("c1").info("db4"); left != "" {
		t.Errorf("the drained server has %s", left)
	}
	c.asked.Run("status").Succeeds("all is well")
}

// H1 and H3: another sidecar ends the move of one that died, whose last command changes nothing.
func TestDatabaseOutlivesItsDriver(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, at := range []step{copying, held, sealed} {
		t.Run(at.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, layout{servers: 2, sidecars: 2, catalog: at.name == held.name}).moveIn()
			trap := c.trapAt(at)
			c.asked.Run("database", "move", "1", "--to", "c2").Succeeds()
			trap.await()
			driver, other := c.driver()
			c.outage.Store(true)
			rig.Must(t, driver.Kill())
			trap.disarm()
			c.asked = other
			c.asked.Run("database", "move", "1", "--to", "c2", "--wait").Succeeds("database 1 is on c2")
			c.awaitBusiness()
			c.outage.Store(false)
			trap.release()
			c.wantOn("c2")
			c.wantUntouched(2, 3)
		})
	}
}

// P9: a move that is taken back leaves the database where it was, and nothing of it elsewhere.
func TestDatabaseMoveIsCancelled(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, at := range []step{copying, switched} {
		t.Run(at.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, layout{servers: 2, sidecars: 2}).moveIn()
			trap := c.trapAt(at)
			move := c.asked.Begin("database", "move", "1", "--to", "c2", "--wait")
			trap.await()
			c.awaitBusiness()
			epoch := c.changesAt(c.asked).Epoch
			cancel := c.asked.Begin("cache", "cancel", "--wait")
			rig.Await(t, "the cancel is committed", func() bool { return c.changesAt(c.asked).Epoch > epoch })
			trap.release()
			cancel().Succeeds("taken back")
			move().Fails("taken back")
			c.wantOn("c1")
			c.wantUntouched(2, 3)
		})
	}
}

// P9: a whole database is kept although its servers are disposable, and the move goes on when they are back. Before the
// seal it does not matter whether the destination comes back with its files.
func TestDatabaseOutlivesRestarts(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, tc := range []struct {
		role, victim string
		at           step
		persistent   bool
	}{
		{"source", "c1", copying, true}, {"source", "c1", held, true}, {"source", "c1", switched, true},
		{"destination", "c2", copying, true}, {"destination", "c2", sealed, true},
		{"destination without files", "c2", held, false},
	} {
		t.Run(tc.role+" "+tc.at.name, func(t *testing.T) {
			t.Parallel()
			l := layout{servers: 2, sidecars: 2, plainKeys: "disposable"}
			if tc.persistent {
				l.redisArgs = strings.Fields("--appendonly yes --appendfsync no")
			}
			c := startCluster(t, l).moveIn()
			trap, victim := c.trapAt(tc.at), c.server(tc.victim)
			move := c.asked.Begin("database", "move", "1", "--to", "c2", "--wait")
			trap.await()
			c.outage.Store(true)
			victim.kill()
			trap.release()
			c.awaitDown(victim.name)
			victim.start()
			move().Succeeds("database 1 is on c2")
			c.wantOn("c2")
			c.wantLosses()
			if c.wantUntouched(2); tc.persistent {
				c.wantUntouched(3)
			}
		})
	}
}

// H1: a destination that is given up before the switch takes nothing of the database with it.
func TestDatabaseStaysWhenItsDestinationIsLost(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 2, sidecars: 2}).moveIn()
	trap := c.trapAt(copying)
	c.asked.Run("database", "move", "1", "--to", "c2").Succeeds()
	trap.await()
	c.server("c2").kill()
	trap.release()
	c.awaitDown("c2")
	c.asked.Run("cache", "remove", "c2", "--lose-keys").Succeeds()
	c.wantOn("c1")
	c.wantUntouched(2)
}

// Database 0 is gathered from three servers, moves whole, and is spread again, and no command fails.
func TestDatabase0IsMadeWholeMovedAndSpread(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, sidecars: 2})
	data := fill(t, c.asked.Client, someKeys, 0)
	load := c.startLoad()
	moveTo := func(name string) {
		c.asked.Run("database", "move", "0", "--to", name, "--wait").Succeeds("database 0 is on " + name)
		c.awaitRest()
		for _, s := range c.servers {
			if n := len(s.plainKeys()); (n > 0) != (s.name == name) {
				t.Errorf("%s has %d keys of database 0, which is to be on %s", s.name, n, name)
			}
		}
	}
	moveTo("c1")
	bank := c.openBank(0)
	moveTo("c2")
	bank.finish()
	c.asked.Run("database", "spread", "0", "--wait").Succeeds()

	load.finish()
	c.wantReadable(data)
	c.wantTidy()
	for _, s := range c.servers {
		if n := len(s.plainKeys()); n < someKeys/6 {
			t.Errorf("%s has only %d keys", s.name, n)
		}
	}
	c.asked.Run("status").Succeeds("all is well")
}
