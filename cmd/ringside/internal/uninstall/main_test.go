package uninstall

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/cdc"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

func TestMain(m *testing.M) {
	cache.LogRedis(slog.New(slog.DiscardHandler))
	rig.Main(m)
}

const (
	clusterID = "00000000000000aa"
	otherOne  = "00000000000000bb"
	users     = `create table users (id bigint primary key, name text); insert into users values (1, 'Ada')`
)

// fixture is a cluster that no sidecar has run: a test installs what it is about.
type fixture struct {
	*testing.T
	dir string
	d   *deployment.Deployment
	t   *topology.Topology
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// configure loads a configuration. Without a catalog it has no shards.
func configure(t *testing.T, cacheAddr, catalogDSN string, shardDSNs ...string) *fixture {
	t.Helper()
	f := &fixture{T: t, dir: t.TempDir()}
	text := fmt.Sprintf("name: a1\ndata_dir: %q\n", filepath.Join(f.dir, "data"))
	var caches []topology.Cache
	if cacheAddr != "" {
		text += fmt.Sprintf("caches: [{ name: c1, addr: %q }]\n", cacheAddr)
		caches = []topology.Cache{{Name: "c1", Addr: cacheAddr, Weight: 1, State: topology.Active}}
	}
	if catalogDSN != "" {
		text += fmt.Sprintf("catalog: { dsn: %q }\nshards:\n", catalogDSN)
	}
	var shards []topology.Shard
	for i, dsn := range shardDSNs {
		sh := topology.Shard{Name: fmt.Sprint("s", i+1), DSN: config.DSN(dsn).Bare(), Weight: 1, MaxConnections: 9}
		text, shards = text+fmt.Sprintf("  - { name: %s, dsn: %q }\n", sh.Name, dsn), append(shards, sh)
	}
	path := filepath.Join(f.dir, "ringside.yaml")
	f.must(os.WriteFile(path, []byte(text), 0o600))
	cfg, err := config.Load(path, func(string) string { return "" })
	f.must(err)
	f.d, err = deployment.New(cfg)
	f.must(err)
	f.t, err = topology.Found(clusterID, caches, shards, false)
	f.must(err)
	return f
}

// owned returns a database with these tables, whose owner is no superuser.
func owned(t *testing.T, tables string) realpg.Owned {
	t.Helper()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	(&fixture{T: t}).exec(db.DSN, tables)
	return db
}

// install does to the catalog and the shards what a first start does, without a slot or a publication.
func (f *fixture) install() {
	f.Helper()
	f.installCatalog(string(f.d.Config.Catalog.DSN), f.t)
	for _, sh := range f.d.Config.Shards {
		f.installShard(sh.Name, string(sh.DSN), f.t)
	}
}

func (f *fixture) installCatalog(dsn string, t *topology.Topology) {
	f.Helper()
	c, err := catalog.Open(f.Context(), dsn, nil)
	f.must(err)
	defer c.Close()
	_, _, err = c.Create(f.Context(), catalog.Record{Epoch: t.Epoch, Digest: t.Digest().String(), Body: t.Encode()})
	f.must(err)
}

func (f *fixture) installShard(name, dsn string, t *topology.Topology) {
	f.Helper()
	cfg := origin.Config{ConnectTimeout: time.Minute, AdminTimeout: time.Minute, QueueWait: time.Minute}
	fleet := origin.New(cfg, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	defer fleet.Close()
	f.must(fleet.Apply([]origin.ShardConfig{{Name: name, DSN: dsn, MaxConnections: 9}}))
	// No test writes through the guard, so the shard need not be told of its vnodes.
	f.must(fleet.Install(f.Context(), name, shard.View{Epoch: t.Epoch, Phase: shard.Done}, t.Encode(), nil))
}

func (f *fixture) connect(dsn string) *pgx.Conn {
	f.Helper()
	conn, err := pgx.Connect(f.Context(), dsn)
	f.must(err)
	f.Cleanup(func() { _ = conn.Close(context.Background()) }) // nothing is left to lose
	return conn
}

// exec runs each text as a transaction of its own.
func (f *fixture) exec(dsn string, texts ...string) {
	f.Helper()
	conn := f.connect(dsn)
	defer conn.Close(f.Context())
	for _, sql := range texts {
		if _, err := conn.Exec(f.Context(), sql); err != nil {
			f.Fatalf("%.200s: %v", sql, err)
		}
	}
}

func createSlot(name string) string {
	return `select pg_create_logical_replication_slot('` + name + `', 'pgoutput')`
}

var ownSlot = cdc.ClusterSlotName(clusterID, "s1")

// dumpKey is the line by which pg_dump makes each dump differ.
var dumpKey = regexp.MustCompile(`(?m)^\\(un)?restrict .*$`)

// dump is a database with its roles' settings, as pg_dump shows it, and its replication slots.
func (f *fixture) dump(dsn string) string {
	f.Helper()
	out, err := exec.CommandContext(f.Context(), rig.Postgres(f).Program(f, "pg_dump"), "--create", dsn).Output()
	f.must(err)
	conn := f.connect(dsn)
	defer conn.Close(f.Context())
	var slots string
	f.must(conn.QueryRow(f.Context(), `select array(select slot_name from pg_replication_slots
where database = current_database() order by 1)::text`).Scan(&slots))
	return dumpKey.ReplaceAllString(string(out), "") + slots
}

func (f *fixture) wantDump(dsn, want string) {
	f.Helper()
	if got := f.dump(dsn); got != want {
		f.Errorf("the database is\n%.5000s\nwant\n%.5000s", got, want)
	}
}

// startRedis starts a server, and returns its address and a client.
func startRedis(t *testing.T) (string, *redis.Client) {
	addr := rig.Redis(t).Addr()
	client := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = client.Close() })
	return addr, client
}

func (f *fixture) wantKeys(c *redis.Client, want ...string) {
	f.Helper()
	got, err := c.Keys(f.Context(), "*").Result()
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		f.Errorf("the keys are %q, %v; want %q", got, err, want)
	}
}

func (f *fixture) survey() *Plan {
	f.Helper()
	p, err := Survey(f.Context(), f.d)
	f.must(err)
	return p
}

func (f *fixture) run(p *Plan) error { return p.Run(f.Context(), func(string) {}) }

// uninstall returns the plan that it has carried out.
func (f *fixture) uninstall() *Plan {
	f.Helper()
	p := f.survey()
	f.must(f.run(p))
	return p
}

// wantLines fails unless there is one line for each text, which has it.
func (f *fixture) wantLines(lines []string, texts ...string) {
	f.Helper()
	missing := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		return slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, text) })
	})
	if len(missing) > 0 || len(lines) != len(texts) {
		f.Errorf("want %d lines, and miss %q in:\n%s", len(texts), missing, strings.Join(lines, "\n"))
	}
}
