package sql

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// Guards P6: sidecars that outnumber the slots are slower, and refuse nothing.
func TestMoreSidecarsThanSessions(t *testing.T) {
	t.Parallel()
	sidecars, budget, rounds := rig.Size(4, 12), rig.Size(4, 10), rig.Size(4, 32)
	pause := rig.Size(200*time.Millisecond, time.Second) // between the statements of one application
	p := rig.Size(plan{}, plan{defaultLimits: true})
	if p.defaultLimits { // each statement starts a server process, and query_wait is 3 s
		rig.Alone(t)
	}
	p.maxConnections, p.schema = budget, `create table events (id bigserial, account bigint, primary key (account, id))`
	for name, pooled := range rig.Size(map[string]bool{"direct": false}, map[string]bool{"direct": false, "pooled": true}) {
		t.Run(name, func(t *testing.T) {
			f := startFleet(t, p, pooled)
			f.First().MustRun("table", "shard", "--wait", "--by", "account", "events")
			f.grow(sidecars-1, true)
			f.AwaitMembers()
			var mu sync.Mutex
			var took []time.Duration
			var applications sync.WaitGroup
			for _, own := range f.all() {
				applications.Go(func() {
					for round := range rounds {
						time.Sleep(rand.N(2 * pause))
						began := time.Now()
						if err := own.lightStatement(t, round); err != nil {
							t.Errorf("%s, statement %d: %v", own.Name, round, err)
							break
						}
						mu.Lock()
						took = append(took, time.Since(began))
						mu.Unlock()
					}
					own.disconnect(t)
				})
			}
			applications.Wait()
			slices.Sort(took)
			t.Logf("%d statements of %d sidecars with a budget of %d: median %v, p99 %v, slowest %v",
				len(took), sidecars, budget, took[len(took)/2], took[len(took)*99/100], took[len(took)-1])
		})
	}
}

// lightStatement writes a cached row, reads it, draws an id, or reads all shards over a new connection.
func (p *pod) lightStatement(t testing.TB, round int) (err error) {
	var got, want string
	switch round % 4 {
	case 0:
		got, err = p.query(t, setNameSQL, p.id, strconv.Itoa(round))
	case 1:
		want = strconv.Itoa(round - 1)
		got, err = p.query(t, getNameSQL, p.id)
	case 2:
		got, err = p.query(t, `insert into events (account) values ($1)`, p.id)
	case 3:
		p.disconnect(t)
		want = strconv.Itoa(round/4 + 1)
		got, err = p.query(t, `select count(*)::text from events where account + 0 = $1`, p.id)
	}
	if err == nil && got != want {
		err = fmt.Errorf("got %q, want %q", got, want)
	}
	return err
}

// Guards P3 and P6 in the shape for large fleets, with as many sidecars as two cores can run.
func TestManySidecarsAndThreeSQLProcesses(t *testing.T) {
	t.Parallel()
	if needsMachine := rig.Size(false, true); needsMachine {
		rig.Alone(t)
	}
	f := startLargeFleet(t)
	rig.Soak(t)
	f.growAndReplace(28)
}

// BenchmarkAHundredSidecars fails as that test does. On two cores, requests may time out for want of a processor.
func BenchmarkAHundredSidecars(b *testing.B) {
	startLargeFleet(b).growAndReplace(100)
}

// startLargeFleet returns a fleet with one pod, and with the settings under which one machine can run many.
func startLargeFleet(t testing.TB) *fleet {
	t.Helper()
	// All pods and their servers share one machine, so they poll less often than by default.
	const viewTTL = "3s"
	// With serve, each pod asks its peers during a stall, which must not take the processors that would end it.
	const config = "invalidation: off\nwhen_shard_unreachable: serve"
	f := startFleet(t, plan{maxConnections: 64, viewTTL: viewTTL, config: config, settings: map[string]string{
		"max_connections": "100", "wal_level": "replica",
		"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "all",
	}}, true)
	// Go's scheduler spins on a second processor after each wake-up, and a hundred pods have none to spare.
	f.Plan.Env = append(f.Plan.Env, "GOMAXPROCS=1")
	f.admin(0, `create extension pg_stat_statements`)
	return f
}

// growAndReplace grows the fleet to three SQL processes and ten sidecars, and then to so many sidecars. It compares
// the upkeep at both sizes, and replaces a third of the sidecars. Checked traffic runs meanwhile.
func (f *fleet) growAndReplace(sidecars int) {
	const surge = 3 // pods that start at once
	f.grow(1, true)
	watchedSQL := f.growWatched(true)
	f.grow(9, false)
	watchedRedis := f.growWatched(false)
	traffic := &fleetTraffic{fleet: f}
	stop := traffic.start()
	traffic.await(100) // the sidecars verify cached rows, so there must be some at both sizes
	stop()
	few := f.measureUpkeep(watchedRedis, watchedSQL)

	stop = traffic.start()
	for range (sidecars - 10) / surge {
		f.grow(surge, false)
		traffic.await(60) // the gossip of joins without a pause would take the processors from the servers
	}
	f.AwaitMembers()
	stop()
	many := f.measureUpkeep(watchedRedis, watchedSQL)
	for what, before := range few {
		f.Logf("%s: %.1f a second with 10 sidecars, %.1f with %d", what, before, many[what], sidecars)
		if many[what] > 1.2*before+0.5 { // timers pace them, so only their phase can add any
			f.Errorf("%s have grown with the number of sidecars", what)
		}
	}

	if f.Failed() {
		return
	}
	stop = traffic.start()
	batches := sidecars / 3 / surge
	for batch := range batches {
		var leaving sync.WaitGroup
		victims := slices.Clone(f.all()[3+surge*batch:][:surge])
		if batch == batches/2 {
			victims = append(victims, f.all()[0]) // the one that watches the schema
		}
		for i, p := range victims {
			p.replaced.Store(true)
			leaving.Go(func() {
				if err := []func() error{p.Stop, p.Kill}[i%2](); err != nil {
					f.Error(err)
				}
			})
		}
		leaving.Wait()
		f.grow(len(victims)-surge, true)
		f.grow(surge, false)
		traffic.await(60)
	}
	stop()
	f.Logf("%d checked reads, %d requests lost with their pods, %d direct logins",
		traffic.checked.Load(), traffic.lost.Load(), traffic.logins.Load())
}

// growWatched adds a pod whose statements on the home shard, which has the catalog too, are counted.
func (f *fleet) growWatched(sql bool) *rig.StatementCounter {
	home := f.Plan.Shards[0].DSN
	counter := rig.CountStatements(f, home)
	f.Plan.Shards[0].DSN, f.Plan.Catalog = counter.DSN, counter.DSN
	f.grow(1, sql)
	f.Plan.Shards[0].DSN, f.Plan.Catalog = home, home
	return counter
}

// measureUpkeep returns what the home shard does in a second for pods whose applications are connected and idle.
func (f *fleet) measureUpkeep(redis, sql *rig.StatementCounter) map[string]float64 {
	f.Helper()
	f.AwaitMembers()
	for _, p := range f.all() {
		if p.sql {
			_, err := p.query(f, `select count(*)::text from users`)
			rig.Must(f, err)
		}
	}
	admin := connect(f, f.direct(0, "ringside"))
	defer admin.close()
	read := func() map[string]float64 {
		var calls, rows, tuples, locks float64
		rig.Must(f, admin.QueryRow(f.Context(), `select sum(calls), sum(rows), (select tup_returned + tup_fetched
			from pg_stat_database where datname = current_database()),
			coalesce(sum(calls) filter (where query like '%pg\_locks%'), 0) from pg_stat_statements`).
			Scan(&calls, &rows, &tuples, &locks))
		n := float64(len(f.all()))
		return map[string]float64{
			"statements of one sidecar": float64(redis.Statements.Load()), "rows of one sidecar": float64(redis.Rows.Load()),
			"statements of one SQL process": float64(sql.Statements.Load()), "rows of one SQL process": float64(sql.Rows.Load()),
			"nested statements for each pod": calls / n, "their rows for each pod": rows / n,
			"tuples read for each pod": tuples / n, "statements that read pg_locks": locks,
		}
	}
	const window = 30 * time.Second // the period of the rarest upkeep
	before := read()
	time.Sleep(window)
	rates := read()
	for what := range rates {
		rates[what] = (rates[what] - before[what]) / window.Seconds()
	}
	return rates
}

// fleetTraffic writes through one pod and port, and reads through others.
type fleetTraffic struct {
	*fleet
	checked, lost, logins atomic.Int64
	versions              atomic.Int64
}

func (l *fleetTraffic) start() (stop func()) {
	stopPods := rig.Background(l, 250*time.Millisecond, l.writeAndRead, l.writeAndRead)
	stopLogins := rig.Background(l, 500*time.Millisecond, func() { l.logIn(0) }, func() { l.logIn(1) })
	return func() {
		stopPods()
		stopLogins()
	}
}

// await waits for so many more checked reads.
func (l *fleetTraffic) await(reads int64) {
	l.Helper()
	reads += l.checked.Load()
	rig.Await(l, "the pods work", func() bool { return l.checked.Load() > reads || l.Failed() })
}

func (l *fleetTraffic) logIn(shard int) {
	conn, err := pgx.Connect(l.Context(), l.direct(shard, "app"))
	if err != nil {
		l.Errorf("a direct login: %v", err)
		return
	}
	l.logins.Add(1)
	_ = conn.Close(l.Context()) // it has done nothing
}

func (l *fleetTraffic) pick(sql bool) *pod {
	pods := slices.DeleteFunc(slices.Clone(l.all()), func(p *pod) bool { return p.sql != sql || p.replaced.Load() })
	return pods[rand.IntN(len(pods))]
}

func (l *fleetTraffic) writeAndRead() {
	version := l.versions.Add(1)
	owner := l.pick(false)
	if !owner.writing.TryLock() {
		return
	}
	key, value := fmt.Sprint("user:", owner.id), strconv.FormatInt(version, 10)
	var written bool
	if version%2 == 0 {
		_, written = l.command(owner, "SET", key, value)
	} else {
		_, written = l.statement(l.pick(true), setNameSQL, owner.id, value)
	}
	if !written { // it may commit at any time yet, so the row stays locked
		return
	}
	defer owner.writing.Unlock()
	for _, read := range []func() (string, bool){
		func() (string, bool) { return l.command(l.pick(false), "GET", key) },
		func() (string, bool) { return l.command(l.pick(false), "GET", key) },
		func() (string, bool) { return l.statement(l.pick(true), getNameSQL, owner.id) },
	} {
		if got, ok := read(); ok && got != value {
			l.Errorf("%s is %q after %q was acknowledged", key, got, value)
		} else if ok {
			l.checked.Add(1)
		}
	}
}

func (l *fleetTraffic) command(p *pod, command ...any) (reply string, ok bool) {
	if reply = p.Try(command...); strings.HasPrefix(reply, "-") {
		return "", l.failed(p, reply)
	}
	return reply, true
}

func (l *fleetTraffic) statement(p *pod, sql string, args ...any) (value string, ok bool) {
	value, err := p.query(l, sql, args...)
	return value, err == nil || l.failed(p, err.Error())
}

// failed returns false. Only the requests of a pod that is being replaced may fail.
func (l *fleetTraffic) failed(p *pod, why string) bool {
	if l.lost.Add(1); !p.replaced.Load() {
		l.Errorf("%s: %s", p.Name, why)
	}
	return false
}

// BenchmarkIdleSidecar fails if any of ten sidecars uses more than 5 ms of processor time a second. Each has both ports
// and an application that is connected to them. The first ones also read the WAL and watch the schema.
func BenchmarkIdleSidecar(b *testing.B) {
	const sidecars, window, bound = 10, 30 * time.Second, 5.0
	f := startFleet(b, plan{defaultLimits: true, maxConnections: 64}, false)
	f.grow(sidecars-1, true)
	f.AwaitMembers()
	for _, p := range f.all() {
		p.Want("OK", "SET", fmt.Sprint("user:", p.id), "Ada")
		p.Want("Ada", "GET", fmt.Sprint("user:", p.id))
		_, err := p.query(b, `select count(*)::text from users`)
		rig.Must(b, err)
	}
	time.Sleep(window / 2) // the start has its aftermath
	used := make([]float64, sidecars)
	for _, sign := range []float64{-1, 1} {
		for i, p := range f.all() {
			used[i] += sign * 1000 * p.Metric("process_cpu_seconds_total") / window.Seconds()
		}
		if sign < 0 {
			time.Sleep(window)
		}
	}
	b.Logf("ms a second: %.1f", used)
	slices.Sort(used)
	b.ReportMetric(used[sidecars/2], "median-ms/s")
	if b.ReportMetric(used[sidecars-1], "most-ms/s"); used[sidecars-1] > bound {
		b.Errorf("a sidecar has used %.1f ms a second, want at most %v", used[sidecars-1], bound)
	}
}
