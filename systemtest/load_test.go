package systemtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// askTogether lets all connections send their command at the same moment and returns the replies.
func askTogether(t testing.TB, conns []*wire, command func(i int) []string) []string {
	t.Helper()
	replies := make([]string, len(conns))
	start := make(chan struct{})
	var group sync.WaitGroup
	for i, w := range conns {
		group.Go(func() {
			<-start
			v, err := w.ask(command(i))
			if err != nil {
				t.Errorf("connection %d: %v", i, err)
				return
			}
			replies[i] = show(v[0])
		})
	}
	close(start)
	group.Wait()
	return replies
}

// fallbacks counts the reads that missed one of the cache's fixed deadlines: for a round trip to the cache server, for
// another sidecar's fill, for the load, or for their own lease. By design each of them can cost one more load.
func (c *cluster) fallbacks(t testing.TB) int {
	t.Helper()
	return c.counted(t, "ringside_cache_degraded_reads_total") +
		c.counted(t, "ringside_cache_lease_waits_timed_out_total") +
		c.counted(t, "ringside_cache_load_errors_total") +
		c.counted(t, "ringside_cache_fills_refused_total")
}

// Guards P5: fifty connections that read one cold row at once cost one query, through one sidecar and through two, for a row that is there and
// for one that is not.
func TestFiftyColdReadersCostOneQuery(t *testing.T) {
	for _, through := range []int{1, 2} {
		fiftyColdReaders(t, counting(t), through, rig.Size(12, 40))
	}
}

// fiftyColdReaders reads cold rows through so many sidecars, and returns how many of the rows cost more than one query.
func fiftyColdReaders(t testing.TB, c *cluster, through, rounds int) (costly int) {
	conns := make([]*wire, 50)
	for i := range conns {
		conns[i] = dial(t, c.Sidecars[i%through].Redis)
	}
	start, fallbacks := c.loads(t), c.fallbacks(t)
	before := start
	for round := range rounds {
		id := 2000 + 100*through + round
		want := fmt.Sprintf(`{"id":%d,"name":"user %d",`, id, id)
		if round%4 == 3 {
			id, want = id+800000, "(nil)"
		}
		get := []string{"GET", fmt.Sprintf("user:%d", id)}
		for i, reply := range askTogether(t, conns, func(int) []string { return get }) {
			if !strings.HasPrefix(reply, want) {
				t.Fatalf("connection %d: user:%d is %s", i, id, reply)
			}
		}
		now := c.loads(t)
		switch {
		case now == before:
			t.Errorf("user:%d was not cold", id)
		case now > before+1:
			costly++
			t.Logf("user:%d through %d sidecars: %d queries", id, through, now-before)
		}
		before = now
	}
	if fallbacks = c.fallbacks(t) - fallbacks; before-start > rounds+fallbacks || costly > rounds/4 {
		t.Errorf("through %d sidecars: %d rows cost %d queries, %d of them more than one; %d reads fell back",
			through, rounds, before-start, costly, fallbacks)
	}
	return costly
}

// Guards P5: a herd on many cold rows at once, through both sidecars. The shards count statements, of which one may bring several rows; the sidecars
// count the rows.
func TestAHerdReadsEachColdRowOnce(t *testing.T) { herd(t, counting(t)) }

// herd returns how often a cold row was loaded, on average.
func herd(t testing.TB, c *cluster) (loadsPerRow float64) {
	const readers, cold = 400, 20
	conns := make([]*wire, readers)
	for i := range conns {
		conns[i] = dial(t, c.Sidecars[i%2].Redis)
	}
	statements, rows, fallbacks := c.loads(t), c.rowsRead(t), c.fallbacks(t)
	get := func(i int) []string { return []string{"GET", fmt.Sprintf("user:%d", 3000+i/2%cold)} }
	for i, reply := range askTogether(t, conns, get) {
		if want := fmt.Sprintf(`{"id":%d,`, 3000+i/2%cold); !strings.HasPrefix(reply, want) {
			t.Fatalf("connection %d: %s", i, reply)
		}
	}
	statements, rows, fallbacks = c.loads(t)-statements, c.rowsRead(t)-rows, c.fallbacks(t)-fallbacks
	if most := cold + min(fallbacks, cold); statements < 1 || statements > most || rows < cold || rows > most {
		t.Errorf("%d readers of %d cold rows asked the shards for %d in %d statements; %d reads fell back",
			readers, cold, rows, statements, fallbacks)
	}
	for id := 3000; id < 3000+cold; id++ { // a write leaves the row cold for the next run
		conns[0].want(t, ":0", "HSET", fmt.Sprintf("user:%d", id), "visits", "1")
	}
	return float64(max(statements, rows)) / cold
}

// Guards P6: with three sidecars and 200 writers at once the shards never have more sessions than their budget, although nothing moves for
// a while; all writers are answered.
func TestSessionsStayWithinTheBudget(t *testing.T) { sessionsUnderPressure(t, shared(t)) }

// sessionsUnderPressure has writers pile up behind a table lock. It returns the longest time for which a shard listed
// more sessions than its budget.
func sessionsUnderPressure(t testing.TB, c *cluster) (overBudget time.Duration) {
	third := c.extra(t).MustStart()
	c.AwaitMembers()
	conns := make([]*wire, 200)
	for i := range conns {
		conns[i] = dial(t, append(c.Sidecars, third)[i%3].Redis)
	}
	var counts []*sessions
	var locks []*pgx.Conn
	for _, s := range c.Shards {
		counts = append(counts, watchSessions(t, s))
		conn := rig.Connect(t, s.DSN())
		defer func() { _, _ = conn.Exec(context.Background(), "rollback") }() // after a failure; the shards are shared
		execute(t, conn, "begin")
		execute(t, conn, "lock table users in access exclusive mode")
		locks = append(locks, conn)
	}

	// A write keeps its session while it waits for the lock, and a writer that is refused tries again. So the pressure
	// lasts until the locks are released, however long the sidecars take to open sessions.
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for i, w := range conns {
		writers.Go(func() { writeUntilDone(ctx, t, w, 2500+i) })
	}
	for i, n := range counts {
		rig.Await(t, "the pressure uses much of the budget of "+c.Shards[i].Name, func() bool {
			return n.most.Load() >= manySessions
		})
	}
	time.Sleep(300 * time.Millisecond) // for sessions beyond the budget, if the sidecars were to open any
	for _, conn := range locks {
		execute(t, conn, "commit")
	}
	writers.Wait()

	for i, n := range counts {
		name := c.Shards[i].Name
		rig.Await(t, name+" lists no more sessions than its budget", func() bool {
			return n.last.Load() <= budget
		})
		n.stop()
		t.Logf("%s: at most %d sessions, %d waiting for the lock; over the budget for %v",
			name, n.most.Load(), n.mostWaiting, n.over)
		if n.mostWaiting > budget {
			t.Errorf("%d sessions of %s waited for the lock at once; the budget is %d", n.mostWaiting, name, budget)
		}
		overBudget = max(overBudget, n.over)
	}
	return overBudget
}

// writeUntilDone repeats a write of a user while the test's lock makes the sidecar refuse or shed it. Pressure must make
// no server look down.
func writeUntilDone(ctx context.Context, t testing.TB, w *wire, id int) {
	for {
		v, err := w.ask([]string{"HSET", fmt.Sprintf("user:%d", id), "name", fmt.Sprintf("user %d", id)})
		if err != nil {
			t.Errorf("user:%d: %v", id, err)
			return
		}
		reply := show(v[0])
		if reply == ":0" {
			return
		}
		if word, _, _ := strings.Cut(reply, " "); word != "-TRYAGAIN" && word != "-OVERLOADED" || ctx.Err() != nil {
			t.Errorf("user:%d: %s", id, reply)
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

const (
	// budget is max_connections of each shard.
	budget = 64
	// manySessions is how much of the budget is used under pressure.
	manySessions = 30
)

// sessions is what was counted of a shard's sessions. The shard lists a closed session until its process has ended, so
// the list can exceed the budget for a moment. Sessions that wait for a lock are all open, and never can.
type sessions struct {
	stop       func() // ends the counting
	last, most atomic.Int64

	// The following may be read after stop.
	mostWaiting int64
	since       time.Time     // when the list came to exceed the budget; zero: the last count was within it
	over        time.Duration // the longest time for which it did
}

// watchSessions counts the sessions that sidecars have on a shard, until stop or the end of the test.
func watchSessions(t testing.TB, shard *localcluster.Shard) *sessions {
	t.Helper()
	const count = `select count(*), count(*) filter (where wait_event_type = 'Lock')
		from pg_stat_activity where application_name = 'ringside'`
	conn := rig.Connect(t, shard.DSN())
	s := &sessions{}
	s.stop = rig.Background(t, 2*time.Millisecond, func() {
		var listed, waiting int64
		if err := conn.QueryRow(context.Background(), count).Scan(&listed, &waiting); err == nil {
			s.note(listed, waiting, time.Now())
		} else if !t.Failed() {
			t.Error(err)
		}
	})
	return s
}

func (s *sessions) note(listed, waiting int64, now time.Time) {
	s.last.Store(listed)
	s.most.Store(max(s.most.Load(), listed))
	s.mostWaiting = max(s.mostWaiting, waiting)
	switch {
	case listed <= budget:
		s.since = time.Time{}
	case s.since.IsZero():
		s.since = now
	default:
		s.over = max(s.over, now.Sub(s.since))
	}
}
