package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/loadtest/gauge"
)

// growthPlan has the servers of examples/kubernetes, with so many cached tables.
func growthPlan(tables int) plan {
	var schema strings.Builder
	var names []string
	for i := range tables {
		fmt.Fprintf(&schema, `create table t%d (id bigint primary key, owner bigint, title text, body text, state int,
			made timestamptz default now()); create index on t%[1]d (owner);`, i)
		names = append(names, fmt.Sprint("t", i))
	}
	return plan{
		schema:   schema.String() + "create table altered (n int)",
		endpoint: []string{"cached_tables: [" + strings.Join(names, ", ") + "]"},
	}
}

// An agingCluster gives its first sidecar what a long life would.
type agingCluster struct {
	*cluster
	tables int
	busy   *wire
	texts  int // sent so far
}

func startAging(t *testing.T, tables int) *agingCluster {
	c := &agingCluster{cluster: startServers(t, growthPlan(tables), 2), tables: tables}
	c.Plan.Env = []string{"GOGC=", "GOMAXPROCS=2"} // as in the manifest
	s := c.Add()
	s.Pprof = true
	s.MustStart().MustRun("table", "shard", "--wait", "--by", "id", "users")
	newResultReader(t, s, "app").hit("0", "select count(*) from t0")
	c.busy = dial(t, c.endpoint())
	return c
}

// passEpoch makes the nth epoch, by the change that takes the least time, and sends texts that no other one has.
func (c *agingCluster) passEpoch(n, texts int) {
	c.Helper()
	const join = `select count(*) as c%d from t%d a left join t%d b on b.owner = a.id
		where a.owner = 7 and a.state in (1, 2) and b.title is not null`
	c.First().Want("OK", "CONFIG", "SET", "notify-keyspace-events", []string{"Eg", "Ex"}[n%2])
	var messages []pgproto3.FrontendMessage
	for range texts {
		c.texts++
		sql := fmt.Sprintf(join, c.texts, c.texts%c.tables, c.texts/7%c.tables)
		messages = append(messages, asDriver(sql, c.texts)...)
	}
	c.busy.send(messages...)
	for range texts {
		c.succeeded(c.busy.until("Ready"))
	}
}

func (c *agingCluster) succeeded(answer string) {
	c.Helper()
	if strings.Contains(answer, "Error") {
		c.Fatalf("after %d texts: %s", c.texts, answer)
	}
}

// leaveIdleClients has clients of both ports work once and stay, so that each could keep the present topology and
// schema in memory. It then changes the schema.
func (c *agingCluster) leaveIdleClients(n int) {
	c.Helper()
	w := dial(c, c.endpoint())
	for i, sql := range []string{
		"select count(*) from t0", "select count(*) from users", "select name from users where id = 1",
		"begin isolation level repeatable read", "update users set visits = visits + 1 where id = 1",
		fmt.Sprintf("insert into notes values (%d, 'x')", n), "commit",
	} {
		name := fmt.Sprint("p", i)
		c.succeeded(w.ask(msgParse(name, sql), msgBind("", name), msgExecute("", 0), msgSync))
	}
	r := rig.DialRedis(c, c.First().Redis, 0)
	r.Want("x", "GET", fmt.Sprint("note:", n))
	r.Want("OK", "SET", "plain", "1")
	c.succeeded(c.busy.query(fmt.Sprintf("alter table altered add column c%d int", n)))
}

// changeCluster changes the ring, beside a peer that comes for it and goes.
func (c *agingCluster) changeCluster(weight int) {
	c.Helper()
	peer := c.Add().MustStart()
	c.First().MustRun("cache", "weight", "c1", fmt.Sprint(weight), "--wait")
	peer.MustStop()
}

// Promise P6, with just enough texts to fill the cache of plans.
func TestTextsAndEpochsLeaveASidecarSmall(t *testing.T) {
	t.Parallel()
	const epochs, textsPerEpoch, mostGrowth = 6, 600, 22 << 20
	c := startAging(t, 2)
	before := liveHeap(c.First())
	for n := range epochs {
		c.passEpoch(n, textsPerEpoch)
		c.leaveIdleClients(n)
	}
	growth := liveHeap(c.First()) - before
	t.Logf("the heap has grown by %d KiB", growth>>10)
	if growth > mostGrowth {
		t.Errorf("want at most %d KiB", mostGrowth>>10)
	}
}

// TestAnOldSidecarStaysWithinItsRequest guards P6. It takes a sidecar with 200 cached tables through 1,000 epochs and
// 100,000 different statements. The live heap must level off, and the peak resident size must stay within the memory
// that the Kubernetes example requests.
func TestAnOldSidecarStaysWithinItsRequest(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const (
		epochs, textsPerEpoch, tables = 1000, 100, 200
		mostGrowth                    = 4 << 20 // from the second quarter to the last
	)
	c := startAging(t, tables)
	var heaps []float64
	for n := 1; n <= epochs; n++ {
		c.passEpoch(n, textsPerEpoch)
		if n%10 == 0 {
			c.leaveIdleClients(n)
		}
		if n%100 == 25 {
			c.changeCluster(2 + n/100%2)
		}
		if n%50 == 0 {
			heaps = append(heaps, float64(liveHeap(c.First())))
		}
	}
	quarters := slices.Collect(slices.Chunk(heaps, len(heaps)/4))
	early, late := int(gauge.Median(quarters[1])), int(gauge.Median(quarters[3]))
	peak, err := gauge.PeakResidentKiB(c.First().PID())
	rig.Must(t, err)
	t.Logf("the heap is %d KiB in the second quarter and %d in the last; at most %d KiB were resident",
		early>>10, late>>10, peak)
	if late > early+mostGrowth {
		t.Errorf("the heap does not level off: %.0f", heaps)
	}
	if request := requestedMiB(t); int(peak) > request<<10 {
		t.Errorf("the manifest requests only %d MiB", request)
	}
}

// requestedMiB returns the memory that the Kubernetes example requests for a sidecar.
func requestedMiB(t *testing.T) (mib int) {
	manifest, err := os.ReadFile(filepath.Join(rig.Root(t), "examples/kubernetes/sidecar/patch.yaml"))
	rig.Must(t, err)
	_, requests, _ := strings.Cut(string(manifest), "requests:")
	_, memory, _ := strings.Cut(requests, "memory:")
	_, err = fmt.Sscanf(memory, "%dMi", &mib)
	rig.Must(t, err)
	return mib
}
