package sidecar

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/pgpool"
	"ringside/internal/rig"
)

// Three sidecars have five slots, of which SQL clients can take two.
const sqlBudget, sqlSidecars, sqlSlots = 6, 3, 2

// sqlCluster is a cluster whose sidecars have a SQL endpoint, and one shard with a small budget.
type sqlCluster struct {
	cluster
	shard realpg.Owned
	admin *pgx.Conn
}

func newSQLCluster(t *testing.T) *sqlCluster {
	c := &sqlCluster{shard: rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})}
	c.admin = rig.Connect(t, c.shard.SuperuserDSN)
	runSQL(t, rig.Connect(t, c.shard.DSN), `create table items (id bigint primary key, n bigint);
insert into items values (1, 7)`).Close(t.Context())
	text := rig.Patient().YAML() + fmt.Sprintf(`redis: { listen: "127.0.0.1:0" }
admin: { listen: "127.0.0.1:0" }
caches: [{ name: c1, addr: %q }]
catalog: { dsn: %q }
shards: [{ name: s1, dsn: %q, max_connections: %d }]
keyspaces: [{ name: item, pattern: "item:{id:int}", table: items, sharded: false, value: n, ttl: 1ms }]
invalidation: off
postgres:
  listen: "127.0.0.1:0"
  database: app
  users: [{ name: %s, password: secret }]
  query_wait: %v
`, rig.Redis(t).Addr(), rig.Postgres(t).Database(t), c.shard.DSN, sqlBudget, c.shard.Owner, rig.Limit)
	for i, join := 0, ""; i < sqlSidecars; i++ {
		cfg := load(t, t.TempDir(), text+fmt.Sprintf("gossip: { listen: \"127.0.0.1:0\", join: [%s] }\n", join))
		cfg.Name = fmt.Sprint("a", i+1)
		s, err := New(cfg, "v0", testLogger(t, cfg.Name))
		if err != nil {
			t.Fatal(err)
		}
		c.sidecars = append(c.sidecars, s)
		runUntilEnd(t, s)
		<-s.peers.Ready()
		join = s.peers.Addr()
	}
	c.eventually(t, "all sidecars know each other", func(s *Sidecar) bool { return s.peers.Sidecars() == sqlSidecars })
	return c
}

func runSQL(t *testing.T, conn *pgx.Conn, sql string) *pgx.Conn {
	t.Helper()
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return conn
}

func (c *sqlCluster) client(t *testing.T, s *Sidecar) *pgx.Conn {
	t.Helper()
	return rig.Connect(t, fmt.Sprintf("postgres://%s:secret@%s/app?sslmode=disable&application_name=mine",
		c.shard.Owner, s.postgres.Addr()))
}

// wantMiss fails unless every sidecar serves a row that is not cached.
func (c *sqlCluster) wantMiss(t *testing.T) {
	t.Helper()
	for _, s := range c.sidecars {
		rig.DialRedis(t, s.proxy.Addr().String(), 0).Want("7", "GET", "item:1")
	}
}

// watchSessions returns the most sessions that the sidecars have at a time until stop is called. pg_stat_activity is
// not of one moment, so it counts the sessions that two looks in a row have listed. The WAL reader's session is beside
// the budget (docs/operate/deploy.md). It opens after some seconds, even with `invalidation: off`.
func (c *sqlCluster) watchSessions(t *testing.T) (stop func() int) {
	const sql = `select array(select pid from pg_stat_activity where usename = $1 and datname = current_database()
		and application_name <> 'ringside changes')`
	conn := rig.Connect(t, c.shard.SuperuserDSN)
	var stopped atomic.Bool
	var watching sync.WaitGroup
	var most int
	watching.Go(func() {
		for last := []int32(nil); !stopped.Load(); time.Sleep(20 * time.Millisecond) {
			var pids []int32
			if err := conn.QueryRow(context.Background(), sql, c.shard.Owner).Scan(&pids); err != nil {
				t.Error(err)
				return
			}
			most = max(most, len(slices.DeleteFunc(last, func(pid int32) bool { return !slices.Contains(pids, pid) })))
			last = pids
		}
	})
	stop = func() int { stopped.Store(true); watching.Wait(); return most }
	t.Cleanup(func() { stop() })
	return stop
}

func TestSQLClientsStayWithinTheBudget(t *testing.T) {
	c := newSQLCluster(t)
	most := c.watchSessions(t)
	t.Run("every sidecar serves its clients, and misses", c.testBusyClients)
	t.Run("clients cannot free their slots", c.testSlotsStay)
	if n := most(); n > sqlBudget || n < sqlSidecars+sqlSlots {
		t.Errorf("the shard had at most %d sessions, want from %d to %d", n, sqlSidecars+sqlSlots, sqlBudget)
	}
}

func (c *sqlCluster) testBusyClients(t *testing.T) {
	var stopped atomic.Bool
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopped.Store(true)
	served := map[*Sidecar]*atomic.Int64{}
	var conns [][]*pgx.Conn
	for _, s := range c.sidecars {
		served[s] = new(atomic.Int64)
		conns = append(conns, []*pgx.Conn{c.client(t, s), c.client(t, s), c.client(t, s), c.client(t, s)})
	}
	for i, s := range c.sidecars {
		for _, conn := range conns[i] {
			clients.Go(func() {
				for !stopped.Load() {
					if _, err := conn.Exec(t.Context(), "select pg_sleep(0.03), n from items"); err != nil {
						t.Errorf("%s: %v", s.cfg.Name, err)
						return
					}
					served[s].Add(1)
				}
			})
		}
	}
	c.eventually(t, "it serves statements", func(s *Sidecar) bool { return served[s].Load() >= 20 })
	c.wantMiss(t)
}

// Each client ends in an open transaction, so that together they hold all client slots.
func (c *sqlCluster) testSlotsStay(t *testing.T) {
	const slotsOf = `select count(*) from pg_locks where locktype = 'advisory' and classid = $1 and pid = $2`
	conns := []*pgx.Conn{c.client(t, c.sidecars[0]), c.client(t, c.sidecars[0])}
	for i, sql := range []string{"discard all", "select pg_advisory_unlock_all()"} {
		conn := runSQL(t, conns[i], "listen keeps_the_session")
		runSQL(t, runSQL(t, conn, sql), "begin")
		var pid, slots int
		err := errors.Join(conn.QueryRow(t.Context(), "select pg_backend_pid() from items").Scan(&pid),
			c.admin.QueryRow(t.Context(), slotsOf, pgpool.LockSlot, pid).Scan(&slots))
		if err != nil || slots != 1 {
			t.Errorf("after %s: the session has %d slots, want 1; %v", sql, slots, err)
		}
	}
	c.wantMiss(t)
}
