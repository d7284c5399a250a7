package compat

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// The statements of one repetition, whose number replaces "$".
var (
	fixture = []string{
		"create table m$ (id bigserial primary key, a text)", "insert into m$ (a) values ('a')", "select * from m$",
		"drop table m$",
	}
	newTableDDL = []string{
		"create table m$ (id bigserial primary key, a text)", "create index on m$ (a)", "alter table m$ add n int",
		"drop table m$",
	}
	oldTableDDL = []string{"alter table t1 add n$ int", "alter table t1 drop n$", "alter table t2 add n$ int", "alter table t2 drop n$"}
)

const setTenant = `create function set_tenant(t text) returns text language sql
	as $$ select set_config('app.tenant', t, false) $$`

// BenchmarkDDLCost compares the databases' CPU time for DDL through the SQL port with that of a server without
// ringside. It includes what two sidecars read from the system catalogs meanwhile and afterwards. On two shards, both
// run each statement, read the keyspace's fingerprint twice, and check their tables before a two-phase commit.
func BenchmarkDDLCost(b *testing.B) {
	const rounds, repetitions, aftermath = 3, 100, 2500 * time.Millisecond
	asOfInit := costLayout{shards: 1, tables: 120, more: 1, cached: true, cachesNew: true}
	sharded := func(shards int) costLayout {
		return costLayout{shards: shards, tables: 200, more: 1, cached: true, cachesNew: true, keyspace: true, sharded: true}
	}
	for _, c := range []struct {
		name       string
		layout     costLayout
		setUp      string
		statements []string
		bound      float64
	}{
		{"fixture", asOfInit, "", fixture, 6},
		{"beside a function", asOfInit, setTenant, newTableDDL, 6},
		{"beside a sharded table", sharded(1), setTenant, oldTableDDL, 40},
		{"two shards", sharded(2), setTenant, oldTableDDL, 40},
		{"fixture on two shards", sharded(2), setTenant, fixture, 40},
	} {
		b.Run(c.name, func(b *testing.B) {
			var bare costSide
			bare.addServer(b, c.layout.tables)
			bare.settle(b)
			ours := startSide(b, &build{binary: rig.Program(b)}, c.layout)
			execute(b, ours.port, c.setUp)
			time.Sleep(aftermath)
			run := func(s *costSide, conn *pgx.Conn, round int, after time.Duration) time.Duration {
				before := s.databaseTime(b)
				for i := range repetitions {
					for _, sql := range c.statements {
						execute(b, conn, strings.ReplaceAll(sql, "$", fmt.Sprint(round*repetitions+i)))
					}
				}
				time.Sleep(after)
				return (s.databaseTime(b) - before) / time.Duration(repetitions*len(c.statements))
			}
			compareRounds(b, rounds, c.bound, func(n int) (peer, own time.Duration) {
				return run(&bare, bare.direct, n, 0), run(ours, ours.port, n, aftermath)
			})
		})
	}
}

// BenchmarkManyTables compares the time of a newcomer's steps among 2,000 tables with that among 200.
func BenchmarkManyTables(b *testing.B) {
	const few, many = 200, 2000
	small, large := timeFirstSteps(b, few), timeFirstSteps(b, many)
	for i, name := range []string{"init", "first hit", "add column", "next hit"} {
		ratio := float64(large[i]) / float64(small[i])
		b.ReportMetric(ratio, strings.ReplaceAll(name, " ", "-"))
		b.Logf("%s: %v against %v: %.1f", name, large[i], small[i], ratio)
		if ratio > many/few {
			b.Errorf("%s takes %.1f times as long, want at most %d", name, ratio, many/few)
		}
	}
}

// timeFirstSteps returns the time of `init --sql`, from the start of a sidecar with that file until a cached result of
// the last table, of ADD COLUMN on that table, and from then until its next cached result.
func timeFirstSteps(b *testing.B, tables int) (times []time.Duration) {
	s, binary := &costSide{}, rig.Program(b)
	args := []string{binary, "init", "--sql", "--redis", rig.Redis(b).Addr(), "--postgres", s.addServer(b, tables).DSN()}
	s.settle(b)
	for _, flag := range []string{"--listen", "--admin", "--gossip", "--sql-listen"} {
		free, err := childproc.FreePort()
		rig.Must(b, err)
		args = append(args, flag, fmt.Sprint("127.0.0.1:", free))
	}
	timed := func(step func()) {
		start := time.Now()
		step()
		times = append(times, time.Since(start))
	}

	var file string
	timed(func() { file = rig.Command{}.Run(b, args...).Succeeds().Stdout })
	path := filepath.Join(b.TempDir(), "ringside.yaml")
	rig.Must(b, os.WriteFile(path, []byte(file), 0o600))
	cfg, err := config.Parse(path, []byte(file), func(string) string { return "" })
	rig.Must(b, err)

	table, user := fmt.Sprint("t", tables-1), cfg.Postgres.Users[0]
	var sidecar *childproc.Process
	timed(func() {
		sidecar, err = childproc.Start(childproc.Options{Path: binary, Args: []string{"serve", "-c", path}})
		rig.Must(b, err)
		dsn := fmt.Sprintf("postgres://%s:%s@%s/app?sslmode=disable", user.Name, string(user.Password), cfg.Postgres.Listen)
		rig.Eventually(b, func() (err error) {
			s.port, err = pgx.Connect(b.Context(), dsn)
			return err
		})
		s.awaitHit(b, cfg.Admin.Listen, table)
	})
	timed(func() { execute(b, s.port, "alter table "+table+" add n int") })
	timed(func() { s.awaitHit(b, cfg.Admin.Listen, table) })
	rig.Must(b, s.port.Close(b.Context()))
	rig.Must(b, sidecar.Stop(syscall.SIGTERM, rig.Limit))
	return times
}

// awaitHit repeats a query of a table until the sidecar with that admin address counts a cached result.
func (s *costSide) awaitHit(b *testing.B, admin, table string) {
	hits := func() string {
		response, err := http.Get("http://" + admin + "/metrics")
		rig.Must(b, err)
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		rig.Must(b, err)
		_, rest, _ := strings.Cut(string(page), "\n"+resultHits)
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	before := hits()
	rig.Await(b, "a hit", func() bool {
		s.answer(b, "select count(*)::text from "+table)
		return hits() != before
	})
}
