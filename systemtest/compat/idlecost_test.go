package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/redisinfo"
	"ringside/internal/rig"
	"ringside/internal/wait"
)

const (
	furtherPods = 10
	furtherMark = "further" // the password by which their sessions are known
	countUsers  = "select count(*) from users"
	// idleSettling is longer than the release keeps the idle session of a SQL client.
	idleSettling = 65 * time.Second
	// idleWindow is the period of the release's rarest upkeep.
	idleWindow = 30 * time.Second
)

// An idleFleet is one build with servers of its own: two shards, of which the first has the catalog, and two cache
// servers. Its pods have patient limits, rows, a sharded table, cached results and the SQL port.
type idleFleet struct {
	*rig.Cluster
	b              *testing.B
	applications   []*pgx.Conn // by pod
	cache          *rig.RedisClient
	first, further []*rig.StatementCounter // of the pollers and of the other pods, by shard
}

func startIdleFleet(b *testing.B, of *build) *idleFleet {
	f := &idleFleet{b: b}
	plan := rig.Plan{
		Program: of.binary, Caches: []rig.Cache{{Addr: rig.Redis(b).Addr()}, {Addr: rig.Redis(b).Addr()}},
		Keyspaces: []string{`{ name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m }`},
		SQL:       []string{"users: [{ name: app, password: app }]", "cached_tables: [users]"},
		Shards:    make([]rig.Shard, 2), Limits: rig.Patient(),
	}
	for range plan.Shards {
		server := rig.OwnPostgres(b, map[string]string{"max_prepared_transactions": "40"})
		execute(b, connectFor(b, server.DSN()), `create role app login; alter database app owner to app; set role app;
			create table users (id bigint primary key, name text)`)
		further, first := rig.CountApart(b, server.DSN(), furtherMark)
		f.first, f.further = append(f.first, first), append(f.further, further)
	}
	f.Cluster, f.cache = rig.NewCluster(b, plan), rig.DialRedis(b, plan.Caches[0].Addr, 0)
	f.grow(1, f.first)
	f.First().MustRun("table", "shard", "users", "--by", "id", "--wait")
	f.grow(wait.Pollers-1, f.first)
	f.Plan.SQL[0] = "users: [{ name: app, password: app, server_password: " + furtherMark + " }]"
	f.grow(1, f.further) // the pollers store their answers only once a pod needs them
	return f
}

// grow adds pods that reach the shards through counters. Each application uses both ports once, and stays connected.
func (f *idleFleet) grow(pods int, counters []*rig.StatementCounter) {
	for i, counter := range counters {
		f.Plan.Shards[i] = rig.Shard{DSN: counter.DSN, MaxConnections: 79}
	}
	f.Plan.Catalog = counters[0].DSN
	for range pods {
		id := len(f.Sidecars)
		pod := f.AddNamed(fmt.Sprintf("pod-%02d", id)).MustStart()
		app := connectFor(f.b, pod.DSNOf("app"))
		f.applications = append(f.applications, app)
		if id == 0 {
			continue // the table is not sharded yet
		}
		pod.Want("OK", "SET", fmt.Sprint("user:", id), "Ada")
		pod.Want("Ada", "GET", fmt.Sprint("user:", id))
		execute(f.b, app, countUsers)
	}
	f.AwaitMembers()
}

// firstReads has each further pod read a row and a result that a poller has just cached. It returns the statements
// that those reads have sent the shards, on average.
func (f *idleFleet) firstReads() float64 {
	sent := func() int64 { return f.further[0].Statements.Load() + f.further[1].Statements.Load() }
	read := func(pod int) {
		f.Sidecars[pod].Want("Ada", "GET", "user:1")
		execute(f.b, f.applications[pod], countUsers)
	}
	rig.Await(f.b, "a poller has a hit", func() bool {
		read(0)
		return f.First().Metric("ringside_sql_result_hits_total") > 0
	})
	before := sent()
	for pod := wait.Pollers; pod < len(f.Sidecars); pod++ {
		read(pod)
	}
	return float64(sent()-before) / (2 * furtherPods)
}

// A shardLoad is what some pods do to one shard. Statements and logins are per second.
type shardLoad struct{ sessions, statements, logins float64 }

func (l shardLoad) plus(times float64, more shardLoad) shardLoad {
	return shardLoad{l.sessions + times*more.sessions, l.statements + times*more.statements, l.logins + times*more.logins}
}

// An idleLoad is what an idleFleet does to its servers.
type idleLoad struct {
	first, further [2]shardLoad
	commands       float64 // a second, on one cache server
}

// sample adds the counts so far with one weight, and the open sessions with another.
func (l *idleLoad) sample(f *idleFleet, ofCounts, ofSessions float64) {
	read := func(c *rig.StatementCounter) shardLoad {
		return shardLoad{
			sessions:   ofSessions * float64(c.Sessions.Load()),
			statements: ofCounts * float64(c.Statements.Load()), logins: ofCounts * float64(c.Logins.Load()),
		}
	}
	for shard := range l.first {
		l.first[shard] = l.first[shard].plus(1, read(f.first[shard]))
		l.further[shard] = l.further[shard].plus(1, read(f.further[shard]))
	}
	if ofCounts != 0 {
		commands := redisinfo.Number(f.cache.Try("INFO", "stats"), "total_commands_processed")
		l.commands += ofCounts * float64(commands)
	}
}

// measureIdle watches all fleets during one window.
func measureIdle(fleets []*idleFleet, window time.Duration) []idleLoad {
	const samples = 100
	loads := make([]idleLoad, len(fleets))
	sample := func(ofCounts, ofSessions float64) {
		for i, f := range fleets {
			loads[i].sample(f, ofCounts, ofSessions)
		}
	}
	tick := time.NewTicker(window / samples)
	defer tick.Stop()
	sample(-1/window.Seconds(), 0)
	for range samples {
		<-tick.C
		sample(0, 1.0/samples)
	}
	sample(1/window.Seconds(), 0)
	return loads
}

// An idleCost is the load of the pollers, and what each further pod adds to it.
type idleCost struct{ pollers, slope idleLoad }

// costOf takes the loads with one further pod and with all. Only a difference shows their part of the commands.
func costOf(few, many idleLoad) idleCost {
	c := idleCost{pollers: idleLoad{first: many.first}}
	c.slope.commands = (many.commands - few.commands) / (furtherPods - 1)
	c.pollers.commands = few.commands - c.slope.commands
	for shard, load := range many.further {
		c.slope.further[shard] = shardLoad{}.plus(1.0/furtherPods, load)
	}
	return c
}

func (c idleCost) String() string {
	const pods, shards, caches = 1000, 8, 16
	var out strings.Builder
	row := func(what string, l shardLoad) {
		fmt.Fprintf(&out, "\n  %-36s %8.2f sessions %9.2f statements/s %7.2f logins/s", what, l.sessions, l.statements, l.logins)
	}
	home := c.pollers.first[0].plus(pods-wait.Pollers, c.slope.further[0])
	other := c.pollers.first[1].plus(pods-wait.Pollers, c.slope.further[1])
	row("a further pod, home shard", c.slope.further[0])
	row("a further pod, another shard", c.slope.further[1])
	row("1,000 pods, home shard", home)
	row("1,000 pods, another shard", other)
	row("1,000 pods, all of 8 shards", home.plus(shards-1, other))
	commands := c.pollers.commands + (pods-wait.Pollers)*c.slope.commands
	fmt.Fprintf(&out, "\n  commands/s to each cache server: %.1f from a further pod, %.0f from 1,000; to all of 16: %.0f",
		c.slope.commands, commands, caches*commands)
	return out.String()
}

// BenchmarkIdlePods measures what a further idle pod adds to each server, and extrapolates that to 1,000 pods. The
// cluster has two shards, two cache servers, three pollers and ten further pods, each with idle clients on both ports.
// A further pod may add 0.01 sessions and 0.1 statements a second to a shard, and 6 commands a second to a cache
// server.
//
// The last release runs at the same time, on servers of its own. The sidecars' timers pace all that is counted, so the
// two clusters do not disturb each other.
func BenchmarkIdlePods(b *testing.B) {
	const mostSessions, mostStatements, mostCommands = 0.01, 0.1, 6 // a rare look at the catalog needs a session
	builds := []*build{buildRelease[newest[0].commit](b), buildPresent(b)}
	fleets := []*idleFleet{startIdleFleet(b, builds[0]), startIdleFleet(b, builds[1])}
	time.Sleep(15 * time.Second) // the start has its aftermath
	few := measureIdle(fleets, 10*time.Second)
	for _, f := range fleets {
		f.grow(furtherPods-1, f.further)
	}
	time.Sleep(idleSettling)
	many := measureIdle(fleets, idleWindow)

	release, present := costOf(few[0], many[0]), costOf(few[1], many[1])
	fmt.Printf("%s:%v\n%s:%v\n", builds[0].version, release, builds[1].version, present) // b.Log keeps only ten lines
	b.ReportMetric(present.slope.further[0].sessions, "sessions/pod")
	b.ReportMetric(present.slope.further[0].statements, "statements/s/pod")
	b.ReportMetric(present.slope.commands, "commands/s/pod")
	peer, ours := fleets[0].firstReads(), fleets[1].firstReads()
	b.Logf("a first read after the rest sends the shards %.1f statements, and %.1f in the release", ours, peer)
	if ours > peer+1 {
		b.Error("that is more than one round trip more")
	}
	tooMuch := func(l shardLoad) bool { return l.sessions > mostSessions || l.statements > mostStatements }
	if slices.ContainsFunc(present.slope.further[:], tooMuch) || present.slope.commands > mostCommands {
		b.Errorf("a further pod may add %v sessions, %v statements/s and %v commands/s",
			mostSessions, mostStatements, mostCommands)
	}
}
