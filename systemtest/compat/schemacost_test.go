package compat

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// These benchmarks measure what the schema costs, beside the newest release. They read /proc, so they need Linux.

// A costLayout describes the cluster of each side. Its sidecars have the default settings.
type costLayout struct {
	shards, tables int
	more           int  // sidecars, before the one that is used
	cached         bool // the first 200 tables
	cachesNew      bool // and those that are created later
	keyspace       bool // on t0
	sharded        bool // t0
}

// A costSide is one build with servers of its own.
type costSide struct {
	*rig.Sidecar
	servers      []*realpg.Server
	port, direct *pgx.Conn
}

func startSides(b *testing.B, l costLayout) (release, present *costSide) {
	return startSide(b, buildRelease[newest[0].commit](b), l), startSide(b, buildPresent(b), l)
}

func startSide(b *testing.B, of *build, l costLayout) *costSide {
	var names []string
	for i := range l.tables {
		names = append(names, fmt.Sprint("t", i))
	}
	s := &costSide{}
	plan := rig.Plan{
		Program: of.binary, Caches: []rig.Cache{{Addr: rig.Redis(b).Addr()}},
		SQL: []string{"users: [{ name: app, password: app }]"},
	}
	for range l.shards {
		server := s.addServer(b, l.tables)
		plan.Shards = append(plan.Shards, rig.Shard{DSN: server.DSN(), MaxConnections: 64})
	}
	plan.Catalog = plan.Shards[0].DSN
	if l.cached {
		plan.SQL = append(plan.SQL, "cached_tables: ["+strings.Join(names[:min(len(names), 200)], ", ")+"]")
	}
	if l.cachesNew {
		plan.SQL = append(plan.SQL, "cache_new_tables: true")
	}
	if l.keyspace {
		plan.Keyspaces = []string{fmt.Sprintf(`{ name: t, pattern: "t:{id:int}", table: t0, ttl: 10m, sharded: %t }`, l.sharded)}
	}
	cluster := rig.NewCluster(b, plan)
	for range l.more + 1 {
		s.Sidecar = cluster.Add().MustStart()
	}
	cluster.AwaitMembers()
	if l.sharded {
		s.MustRun("table", "shard", "t0", "--by", "id", "--wait")
	}
	s.port = connectFor(b, "postgres://app:app@"+s.Postgres+"/app?sslmode=disable")
	execute(b, s.port, "select count(*) from t1")
	s.settle(b)
	return s
}

// addServer starts a server with the tables t0, t1 and so on, which the role app owns. s.direct becomes its session.
func (s *costSide) addServer(b *testing.B, tables int) *realpg.Server {
	var schema []string
	for i := range tables {
		schema = append(schema, fmt.Sprintf(`create table t%d (id bigserial primary key, a int, b text, c timestamptz default now(), d int,
			e text, f bool, g numeric); create index on t%[1]d (a);`, i))
	}
	server := rig.OwnPostgres(b, map[string]string{"max_prepared_transactions": "40", "fsync": "on"})
	s.servers = append(s.servers, server)
	s.direct = connectFor(b, server.DSN())
	execute(b, s.direct, "create role app login; alter database app owner to app; set role app")
	for some := range slices.Chunk(schema, 100) { // one transaction would need too many locks
		execute(b, s.direct, strings.Join(some, ""))
	}
	return server
}

// settle keeps the servers from cleaning up after the set-up while they are measured.
func (s *costSide) settle(b *testing.B) {
	for _, server := range s.servers {
		admin := connectFor(b, server.DSN())
		execute(b, admin, "vacuum analyze")
		execute(b, admin, "checkpoint")
	}
}

func connectFor(b *testing.B, dsn string) *pgx.Conn {
	conn, err := pgx.Connect(b.Context(), dsn)
	rig.Must(b, err)
	b.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

func execute(b *testing.B, conn *pgx.Conn, sql string) {
	_, err := conn.Exec(b.Context(), sql)
	rig.Must(b, err)
}

// databaseTime returns the processor time of all processes of the servers, those that have ended too.
func (s *costSide) databaseTime(b *testing.B) (total time.Duration) {
	const tick, childrenUser, childrenSystem = 10 * time.Millisecond, 15, 16
	for _, server := range s.servers {
		pid := strconv.Itoa(server.PID())
		children := rig.Command{}.Run(b, "pgrep", "-P", pid).Stdout
		for _, child := range append(strings.Fields(children), pid) {
			used, _ := childproc.ProcessorTime(number(b, child)) // one that has just ended is counted below
			total += used
		}
		stat, err := os.ReadFile("/proc/" + pid + "/stat")
		rig.Must(b, err)
		fields := strings.Fields(string(stat))
		total += tick * time.Duration(number(b, fields[childrenUser])+number(b, fields[childrenSystem]))
	}
	return total
}

func number(b *testing.B, text string) int {
	n, err := strconv.Atoi(text)
	rig.Must(b, err)
	return n
}

// cost returns the processor time that the servers, the sidecar and commands spend on work.
func (s *costSide) cost(b *testing.B, work func()) time.Duration {
	programs := func() time.Duration {
		var commands syscall.Rusage
		rig.Must(b, syscall.Getrusage(syscall.RUSAGE_CHILDREN, &commands))
		sidecar, err := childproc.ProcessorTime(s.PID())
		rig.Must(b, err)
		return sidecar + time.Duration(commands.Utime.Nano()+commands.Stime.Nano())
	}
	before := s.databaseTime(b) + programs()
	work()
	return programs() + s.databaseTime(b) - before
}

// compareRounds reports the median ratio of several rounds, and fails if that is above a bound.
func compareRounds(b *testing.B, rounds int, bound float64, round func(n int) (peer, ours time.Duration)) {
	var ratios []float64
	var peers, own []time.Duration
	for n := range rounds {
		peer, ours := round(n)
		peers, own = append(peers, peer), append(own, ours)
		ratios = append(ratios, float64(ours)/float64(peer))
	}
	slices.Sort(ratios)
	slices.Sort(peers)
	slices.Sort(own)
	median := ratios[rounds/2]
	b.ReportMetric(median, "ratio")
	b.Logf("%v against %v: %.2f (%.2f to %.2f)", own[rounds/2], peers[rounds/2], median, ratios[0], ratios[rounds-1])
	if median > bound {
		b.Errorf("the ratio is %.2f, want at most %.2f", median, bound)
	}
}

// BenchmarkIdleDatabase compares the processor time that an idle sidecar costs its database in a second.
func BenchmarkIdleDatabase(b *testing.B) {
	const seconds = 10
	for name, l := range map[string]costLayout{
		"cached":  {shards: 1, tables: 200, cached: true},
		"sharded": {shards: 1, tables: 200, cached: true, keyspace: true, sharded: true},
	} {
		b.Run(name, func(b *testing.B) {
			release, present := startSides(b, l)
			time.Sleep(seconds * time.Second) // the start has its aftermath
			compareRounds(b, 3, 1.0/3, func(int) (peer, ours time.Duration) {
				const window = 3 * seconds // the release's longest period
				peer, ours = release.databaseTime(b), present.databaseTime(b)
				time.Sleep(window * time.Second)
				return (release.databaseTime(b) - peer) / window, (present.databaseTime(b) - ours) / window
			})
		})
	}
}

// BenchmarkUpkeepUnderWrites compares the processor time of a database that gets one write a second with that of a
// silent one. It has two sidecars, one of which serves a cached result each second.
func BenchmarkUpkeepUnderWrites(b *testing.B) {
	const seconds = 8 // two of the release's checks
	for _, tables := range []int{200, 2000} {
		b.Run(fmt.Sprint(tables), func(b *testing.B) {
			release, present := startSides(b, costLayout{shards: 1, tables: tables, more: 1, cached: true})
			upkeep := func(direct string) (peer, ours time.Duration) {
				peer, ours = release.databaseTime(b), present.databaseTime(b)
				for range seconds {
					for _, s := range []*costSide{release, present} {
						execute(b, s.port, "select count(*) from t1")
						execute(b, s.direct, direct)
					}
					time.Sleep(time.Second)
				}
				return (release.databaseTime(b) - peer) / seconds, (present.databaseTime(b) - ours) / seconds
			}
			const nothing, write = "", "insert into t2 default values"
			upkeep(write) // the start has its aftermath
			compareRounds(b, 3, 1.5, func(int) (silent, written time.Duration) {
				peerSilent, silent := upkeep(nothing)
				peerWritten, written := upkeep(write)
				b.Logf("the release: %v against %v: %.2f", peerWritten, peerSilent, float64(peerWritten)/float64(peerSilent))
				return silent, written
			})
		})
	}
}

// BenchmarkDDLOnOneShard compares the time of 200 DDL statements through the SQL port with that on the shard itself,
// among 200 tables. It fails above a ratio of 2. Each statement gets a transaction, in which the shard checks whether
// it concerns cached results. With keyspaces, ringside also reads their fingerprints before and after the statement.
func BenchmarkDDLOnOneShard(b *testing.B) {
	migrate := func(b *testing.B, conn *pgx.Conn) time.Duration {
		start := time.Now()
		for i := range 40 {
			for _, sql := range []string{
				"create table m%d (id bigserial primary key, a text)", "create index on m%d (a)",
				"alter table t1%d add n int", "alter table t1%d drop n", "drop table m%d",
			} {
				execute(b, conn, fmt.Sprintf(sql, i))
			}
		}
		return time.Since(start)
	}
	for name, l := range map[string]costLayout{
		"plain":    {shards: 1, tables: 200},
		"cached":   {shards: 1, tables: 200, cached: true},
		"keyspace": {shards: 1, tables: 200, keyspace: true},
	} {
		b.Run(name, func(b *testing.B) {
			s := startSide(b, buildPresent(b), l)
			compareRounds(b, 7, 2, func(int) (peer, ours time.Duration) {
				time.Sleep(time.Second) // the sidecar reads the catalogs after a migration, which must not slow the peer
				return migrate(b, s.direct), migrate(b, s.port)
			})
		})
	}
}

// BenchmarkDDLOnTwoShards compares the processor time of CREATE TABLE, and of `table shard` for an empty table.
func BenchmarkDDLOnTwoShards(b *testing.B) {
	const rounds, inRound = 7, 4
	release, present := startSides(b, costLayout{shards: 2, tables: 3, keyspace: true, sharded: true})
	compare := func(name string, work func(s *costSide, round int)) {
		b.Run(name, func(b *testing.B) {
			compareRounds(b, rounds, 1.0/3, func(n int) (peer, ours time.Duration) {
				return release.cost(b, func() { work(release, n) }), present.cost(b, func() { work(present, n) })
			})
		})
	}
	compare("four CREATE TABLE", func(s *costSide, round int) {
		for i := range inRound {
			execute(b, s.port, fmt.Sprintf("create table m%d (id bigint primary key, a text)", round*inRound+i))
		}
	})
	compare("table shard", func(s *costSide, round int) {
		s.MustRun("table", "shard", fmt.Sprint("m", round), "--by", "id", "--wait")
	})
}
