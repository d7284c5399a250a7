package sql

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

const (
	historyShards  = 3 // so that two shards are prepared at once, and another than the home shard can decide
	historyClients = 4 // of each workload
)

// These tables have the same columns. A name tells where the table is, and what is cached of it.
var (
	historyHome      = []string{"home_uncached", "home_rows", "home_results"}
	historySharded   = []string{"sharded_uncached", "sharded_rows", "sharded_results"}
	historyReference = []string{"reference_uncached", "reference_rows", "reference_results"}
	historyResults   = []string{"home_results", "sharded_results", "reference_results"}
	historyTables    = slices.Concat(historyHome, historySharded, historyReference)
)

func historySchema() (sql string) {
	for _, table := range append([]string{"parents", "children"}, historyTables...) {
		sql += fmt.Sprintf(`create table %s (id bigint primary key, grp bigint not null, n bigint not null default 0);
			create index on %[1]s (grp, id);`, table)
	}
	return sql
}

const historyForeignKey = "alter table children add foreign key (grp) references parents on delete cascade"

func startForHistories(t *testing.T, tap rig.Tap) *cluster {
	p := plan{
		sidecars: 2, shards: historyShards, tap: tap, schema: historySchema(),
		sharded:  map[string]string{"children": "id"},
		settings: map[string]string{"max_prepared_transactions": "100"},
		endpoint: []string{"cached_tables: [" + strings.Join(historyResults, ", ") + "]"},
		keyspaces: []string{
			cachedKeyspace("home_rows", "{id:int}", "sharded: false"),
			cachedKeyspace("sharded_rows", "{id:int}", "value: n"),
			cachedKeyspace("reference_rows", "{id:int}", "sharded: false"),
		},
	}
	for _, table := range historySharded {
		p.sharded[table] = "id"
	}
	c := start(t, p.withSettingsOfInit())
	c.First().MustRun(append([]string{"table", "reference", "--wait", "parents"}, historyReference...)...)
	c.AwaitMembers()
	owner := connect(t, c.endpoint())
	defer owner.close() // a sidecar that stops would wait for it
	owner.exec(historyForeignKey)
	return c
}

// resumeResults ends the pause that the sidecars give a cached table after 30 s with more writes than hits.
func resumeResults(c *cluster) {
	if strings.Contains(c.First().MustRun("table", "list"), "paused") {
		c.First().MustRun(append([]string{"table", "cache", "--wait"}, historyResults...)...)
	}
}

// endpoints returns the DSN of each sidecar, for app.
func (c *cluster) endpoints() (dsns []string) {
	for _, s := range c.Sidecars {
		dsns = append(dsns, dsn(s.Postgres, "app", "app"))
	}
	return dsns
}

// unusedIDs hands out each id once. Any test's goroutine may use it.
type unusedIDs struct {
	cluster *cluster

	mu      sync.Mutex // guards the following
	fetched [historyShards][]int64
	last    [historyShards]int64
}

func (u *unusedIDs) take(t *testing.T, shard int) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.fetched[shard]) == 0 {
		forTest := &cluster{TB: t, shards: u.cluster.shards}
		u.fetched[shard] = forTest.keysOn(shard, u.last[shard]+1, 200)
	}
	u.last[shard] = u.fetched[shard][0]
	u.fetched[shard] = u.fetched[shard][1:]
	return u.last[shard]
}

// A historySetting is what the workloads on one cluster, or on one server, have in common.
type historySetting struct {
	dsns       []string // the clients alternate among them
	consistent bool     // no read may see half of a transaction
	seed       uint64
	turns      int // of each client in a round
	ids        *unusedIDs
}

// A history has the clients of one workload. Each round of the workload draws its tables, and makes new rows there.
type history struct {
	historySetting
	t       *testing.T
	random  *rand.Rand
	owner   *client // makes the rows, and checks them in the end
	clients []*seededClient
	delayed string       // the step of commits
	stall   atomic.Int64 // nanoseconds for which the next transaction keeps its locks before its COMMIT
}

// newHistory seeds a history by the subtest's name, so that -run does not change what it draws. The name of the
// setting does not count: the control draws what the cluster does.
func (s historySetting) newHistory(t *testing.T) *history {
	name := strings.SplitN(t.Name(), "/", 3)[2]
	h := &history{historySetting: s, t: t, owner: connect(t, s.dsns[0])}
	h.random = rand.New(rand.NewPCG(s.seed, uint64(crc32.ChecksumIEEE([]byte(name)))))
	for i := range historyClients {
		h.clients = append(h.clients, &seededClient{conn: connect(t, s.dsns[i%len(s.dsns)]), index: i})
	}
	return h
}

// concurrently runs work once for each client, and ends the test if one of them fails.
func (h *history) concurrently(work func(*seededClient)) {
	var all sync.WaitGroup
	for _, c := range h.clients {
		c.random = rand.New(rand.NewPCG(h.random.Uint64(), 0))
		c.recent = nil
		all.Go(func() {
			work(c)
			if err := c.failure(); err != nil {
				h.t.Errorf("with a delay of %s: %v", h.delayed, err)
			}
		})
	}
	all.Wait()
	if h.t.Failed() {
		h.t.FailNow()
	}
}

// inTurns has all clients take their turns at once, and returns the number of turns.
func (h *history) inTurns(turn func(*seededClient)) int {
	h.concurrently(func(c *seededClient) {
		for range h.turns {
			turn(c)
		}
	})
	return historyClients * h.turns
}

// writeAndPoll has half of the clients write, twice as often as inTurns would. The others poll until done. Each sidecar
// has clients of both kinds.
func (h *history) writeAndPoll(write, poll func(*seededClient), done func() bool) {
	h.concurrently(func(c *seededClient) {
		if c.index < historyClients/2 {
			for range 2 * h.turns {
				write(c)
			}
			return
		}
		for began := time.Now(); c.err == nil && !h.t.Failed(); {
			last := done()
			poll(c)
			if last {
				return
			}
			c.require(time.Since(began) < rig.Limit, "all work gets done")
			time.Sleep(2*time.Millisecond + time.Since(began)/50) // leaves the processors to the writers
		}
	})
}

// writes is the number of writes in writeAndPoll.
func (h *history) writes() int64 { return int64(historyClients * h.turns) }

// commit ends a client's transaction, after the stall if one is due.
func (h *history) commit(c *seededClient) {
	time.Sleep(time.Duration(h.stall.Swap(0)))
	c.send("commit")
}

// want checks an invariant after the clients have ended.
func (h *history) want(invariant string, n int, sql string) {
	for got := range strings.SplitSeq(h.owner.exec(sql), "\n") {
		if got != fmt.Sprint(n) {
			h.t.Fatalf("with a delay of %s: broken invariant: %s\n\t%s -> %q, want %d", h.delayed, invariant, sql, got, n)
		}
	}
}

// A rowGroup is rows of one table with the same value of grp, which is no shard key.
type rowGroup struct {
	table string
	grp   int64
	ids   []int64
}

// planRows draws a table and the ids of n rows, which take turns among the shards. It inserts nothing.
func (h *history) planRows(n int, tables ...string) rowGroup {
	g := rowGroup{table: pick(h.random, tables...)}
	shards := h.random.Perm(historyShards)
	for i := range n {
		g.ids = append(g.ids, h.ids.take(h.t, shards[i%historyShards]))
	}
	g.grp = g.ids[0]
	return g
}

// insert commits the rows of the groups, with n = 0.
func (h *history) insert(groups ...rowGroup) {
	var statements []string
	for _, g := range groups {
		statements = append(statements, g.insertSQL(0, g.ids...))
	}
	h.owner.exec(strings.Join(statements, "; "))
}

func (g rowGroup) insertSQL(n int64, ids ...int64) string {
	var rows []string
	for _, id := range ids {
		rows = append(rows, fmt.Sprintf("(%d, %d, %d)", id, g.grp, n))
	}
	return fmt.Sprintf("insert into %s values %s", g.table, strings.Join(rows, ", "))
}

// sql fills a statement in. @keys finds the group's rows by their shard keys, and @scattered on all shards.
func (g rowGroup) sql(statement string) string {
	keys := fmt.Sprint("id = ", g.ids[0])
	if len(g.ids) > 1 {
		keys = "id in " + strings.NewReplacer("[", "(", " ", ", ", "]", ")").Replace(fmt.Sprint(g.ids))
	}
	return strings.NewReplacer("@table", g.table, "@keys", keys, "@scattered", fmt.Sprint("grp = ", g.grp),
		"@grp", fmt.Sprint(g.grp)).Replace(statement)
}

// only narrows @keys to one row.
func (g rowGroup) only(id int64) rowGroup { return rowGroup{g.table, g.grp, []int64{id}} }
