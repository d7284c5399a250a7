package engine

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func TestGoldenOnThreeShards(t *testing.T) {
	t.Parallel()
	p := newPlayer(t, 3,
		"shard users profiles tickets --by id", "shard orders items events --by tenant", "reference countries")
	p.checkFiles(t, "sharded")
	t.Run("floors", func(t *testing.T) { p.checkFloors(t, slices.Concat(floorsOnAnyCluster, floorsOnSeveralShards)) })
	t.Run("without consistent reads", func(t *testing.T) {
		p := p.withoutConsistentReads(t)
		p.checkFiles(t, "inconsistent")
		t.Run("floors", func(t *testing.T) { p.checkFloors(t, floorsWithoutConsistentReads) })
		t.Run("a slow run gives the same results", p.checkSlowRun)
	})
}

func TestGoldenOnOneShard(t *testing.T) {
	t.Parallel()
	p := newPlayer(t, 1)
	p.checkFiles(t, "single")
	t.Run("floors", func(t *testing.T) { p.checkFloors(t, slices.Concat(floorsOnAnyCluster, floorsOnOneShard)) })
}

var keyspaces = []string{
	`{ name: profile, pattern: "profile:{id:int}", table: profiles, ttl: 1h, negative_ttl: 1h, sql_reads: cached }`,
	`{ name: page, pattern: "page:{id:int}", table: pages, sharded: false, ttl: 1h, sql_reads: cached }`,
}

// A player runs the cases of golden files, one at a time. So each shard has one session for its clients.
type player struct {
	formatter
	cluster       *rig.Cluster
	recorder      *recorder
	client, other *client
	ping          func() error
	home          *pgx.Conn // direct
}

func newPlayer(t *testing.T, shards int, placements ...string) *player {
	p := &player{formatter: newFormatter(t), recorder: newRecorder()}
	c := layout{
		sidecars: 1, shards: shards, schema: readFile(t, "testdata/schema.sql"),
		keyspaces: keyspaces, placements: placements, tap: p.recorder.tap,
	}.start(t)
	p.cluster, p.home = c, rig.Connect(t, c.Plan.Catalog)
	p.connect(t, c.First())
	rig.Must(t, succeeded(p.client.run(readFile(t, "testdata/rows.sql"))))
	p.awaitRest(t, c.First())
	// With one shard, the first call of a function has the sidecar read the catalogs. DDL waits until it has.
	rig.Must(t, succeeded(p.client.run("select twice(1)")))
	rig.Must(t, succeeded(p.client.run("comment on table notes is 'a home table'")))
	return p
}

func (p *player) connect(t *testing.T, s *rig.Sidecar) {
	dsn := sqlPort(s) + "&application_name=" + recordedClient
	p.client, p.other = dial(t, dsn), dial(t, dsn)
	p.ping = p.other.ping
}

// awaitRest waits until the sidecar knows that each shard with sharded tables is at rest.
func (p *player) awaitRest(t *testing.T, s *rig.Sidecar) {
	if len(p.cluster.Plan.Shards) == 1 {
		return
	}
	for _, key := range []string{"1", "4", "3"} {
		rig.Await(t, "a read of the key "+key+" is fenced", func() bool {
			before := s.Metric("ringside_sql_fenced_statements_total")
			rig.Must(t, succeeded(p.client.run("select from users where id = "+key)))
			return s.Metric("ringside_sql_fenced_statements_total") > before
		})
	}
}

// withoutConsistentReads returns a player on a further sidecar, which has postgres.consistent_reads: false.
func (p *player) withoutConsistentReads(t *testing.T) *player {
	next := *p
	p.cluster.Plan.SQL = append(p.cluster.Plan.SQL, "consistent_reads: false")
	s := p.cluster.Add().MustStart()
	next.connect(t, s)
	next.awaitRest(t, s)
	return &next
}

func (p *player) checkFiles(t *testing.T, dir string) {
	files, err := os.ReadDir(filepath.Join("testdata", dir))
	rig.Must(t, err)
	for _, file := range files {
		t.Run(file.Name(), func(t *testing.T) { p.checkFile(t, filepath.Join("testdata", dir, file.Name())) })
	}
}

func (p *player) checkFile(t *testing.T, path string) {
	cases, line := strings.Split(strings.TrimSpace(readFile(t, path)), "\n\n"), 1
	for i, want := range cases {
		if cases[i] = p.play(t, want); cases[i] != want && !*update {
			t.Errorf("%s:%d differs; if that is intended, run the test with -update\ngot:\n%s\nwant:\n%s",
				path, line, cases[i], want)
		}
		line += strings.Count(want, "\n") + 2
	}
	if *update {
		rig.Must(t, os.WriteFile(path, []byte(strings.Join(cases, "\n\n")+"\n"), 0o644))
	}
}

// play returns a case with its present results. A first run asks for the routes, and brings the sessions, prepared
// statements and caches into the same state whatever came before. The second run is recorded.
func (p *player) play(t *testing.T, text string) string {
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return strings.HasPrefix(line, " ") })
	results, began := slices.Clone(lines), time.Now()
	for _, recorded := range []bool{false, true} {
		mustExec(t, p.home, "delete from ringside.drawn_id") // the cases set sequences back, after which ids are probed
		for i, line := range lines {
			var result string
			var err error
			switch word, rest, _ := strings.Cut(line, " "); {
			case word == "#":
			case word == "quiet:":
				err = succeeded(p.client.run(rest))
			case word == "other:":
				err = succeeded(p.other.run(rest))
			case recorded:
				result, err = p.record(line, began)
			default:
				result, err = p.warmUp(line)
			}
			if results[i] += result; err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		}
	}
	return strings.Join(results, "\n")
}

func (p *player) warmUp(line string) (result string, err error) {
	route, err := p.client.route(line)
	if err != nil {
		return "", err
	}
	if route != "" {
		result = "\n  route: " + route
	}
	_, err = p.client.run(line)
	return result, err
}

func (p *player) record(line string, caseBegan time.Time) (result string, err error) {
	var got answer
	began := time.Now()
	rounds, err := p.recorder.record(func() (err error) {
		got, err = p.client.run(line)
		return err
	}, p.ping)
	if err != nil {
		return "", err
	}
	trips := 0
	for _, sent := range rounds {
		dropTimed(sent, time.Since(began), time.Since(caseBegan))
		if lines := p.formatRound(sent); lines != nil {
			trips++
			result += fmt.Sprintf("\n  %-2d %s", trips, strings.Join(lines, "\n     "))
		}
	}
	return result + fmt.Sprintf("\n  round trips: %d, answer: %v", trips, got), nil
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	rig.Must(t, err)
	return string(text)
}
