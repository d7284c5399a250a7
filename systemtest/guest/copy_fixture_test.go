package guest

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

const people = 20

// A site is a cluster at default settings, with one sidecar and the table users.
type site struct {
	*rig.Cluster
	t *testing.T
}

// newSite starts nothing. The first database holds the catalog.
func newSite(t *testing.T, caches []rig.Cache, dsns ...string) *site {
	p := rig.Plan{Caches: caches, Catalog: dsns[0], Keyspaces: []string{userNames}}
	for _, dsn := range dsns {
		p.Shards = append(p.Shards, rig.Shard{DSN: dsn})
	}
	s := &site{rig.NewCluster(t, p), t}
	s.Add()
	return s
}

func newCaches(t *testing.T) []rig.Cache {
	return []rig.Cache{{Addr: rig.Redis(t).Addr()}, {Addr: rig.Redis(t).Addr()}}
}

// write gives all rows, and the plain key job, one value.
func (s *site) write(value string) {
	s.t.Helper()
	for _, key := range append(numbered("user", people), "job") {
		s.First().Want("OK", "SET", key, value)
	}
}

// want checks the rows and the plain key, through each sidecar that runs.
func (s *site) want(rows, job string) {
	s.t.Helper()
	for _, sidecar := range s.Running() {
		for _, key := range numbered("user", people) {
			sidecar.Want(rows, "GET", key)
		}
		sidecar.Want(job, "GET", "job")
	}
}

func (s *site) awaitWell() {
	s.t.Helper()
	rig.Eventually(s.t, (&sidecar{s.First(), &cluster{Cluster: s.Cluster, t: s.t}}).following)
	rig.Eventually(s.t, func() error { return s.First().Run("status").Err() })
}

// command runs one that reads the sidecar's file.
func (s *site) command(args ...string) rig.Result {
	a := s.First()
	rig.Must(s.t, os.WriteFile(a.ConfigFile, []byte(a.Config()), 0o600))
	return rig.Command{}.Run(s.t, append(append([]string{a.Binary}, args...), "-c", a.ConfigFile)...)
}

func (s *site) wantNoStart(parts ...string) {
	s.t.Helper()
	a := s.First()
	if err := a.Start(s.t.Context()); err == nil || !rig.ContainsAll(a.Output(), parts...) {
		s.t.Fatalf("the start gave %v, want a refusal with %q", err, parts)
	}
}

// takePrintedStep runs the only command in the sidecar's refusal, and starts the sidecar.
func (s *site) takePrintedStep() {
	s.t.Helper()
	a := s.First()
	s.wantNoStart("a copy of cluster")
	steps := regexp.MustCompile("`ringside ([^`]*)`").FindAllStringSubmatch(a.Output(), -1)
	if len(steps) != 1 {
		s.t.Fatalf("the refusal has %d steps: %s", len(steps), a.Output())
	}
	rig.Command{}.Run(s.t, "sh", "-c", `echo yes | "$0" `+steps[0][1], a.Binary).Succeeds("The copy is now")
	a.MustStart()
}

// A production is the site that is copied. Its topology has only the addresses of relays, which count connections.
type production struct {
	*site
	server      *realpg.Server
	relay       *rig.Relay // to server
	dsns        []string   // of the shards, past the relay
	connections atomic.Int64
}

// startProduction returns a cluster whose file has only its first shard, since `shard add` has added the others.
func startProduction(t *testing.T, server *realpg.Server, shards int) *production {
	p := &production{server: server}
	count := func() (_, _ rig.Copier) {
		p.connections.Add(1)
		return nil, nil
	}
	caches := newCaches(t)
	for i, c := range caches {
		caches[i].Addr = rig.NewRelay(t, c.Addr, count).Addr()
	}
	p.relay = rig.NewRelay(t, addrOf(server), count)
	for i := range shards {
		p.dsns = append(p.dsns, server.Database(t))
		execAt(t, p.dsns[i], usersAndItems)
	}
	relayed := p.at(t, p.relay.Addr())
	p.site = newSite(t, caches, relayed[0])
	a := p.First().MustStart()
	p.write("production")
	if shards > 1 {
		a.MustRun("shard", "add", "s2", relayed[1], "--wait")
		a.MustRun("table", "shard", "users", "--by", "id", "--wait")
		a.MustRun("move", "start", "--vnodes", "0-32767", "--to", "s2", "--wait")
	}
	p.awaitWell()
	return p
}

func addrOf(s *realpg.Server) string { return fmt.Sprint("127.0.0.1:", s.Port()) }

// at returns the shards' connection strings for another address.
func (p *production) at(t *testing.T, addr string) (dsns []string) {
	for _, dsn := range p.dsns {
		u, err := url.Parse(dsn)
		rig.Must(t, err)
		u.Host = addr
		dsns = append(dsns, u.String())
	}
	return dsns
}

// stopAndCount stops the sidecar. The result fails the test if any server has had a connection since.
func (p *production) stopAndCount() (wantUntouched func()) {
	p.First().MustStop()
	before := p.connections.Load()
	return func() {
		p.t.Helper()
		if n := p.connections.Load() - before; n > 0 || before == 0 {
			p.t.Fatalf("the original's servers got %d connections, after %d of its own", n, before)
		}
	}
}

// dump loads each shard into a new database of the tests' shared server.
func (p *production) dump() (dsns []string) {
	for i, from := range p.dsns {
		dsns = append(dsns, rig.Postgres(p.t).Database(p.t))
		p.load(from, dsns[i])
	}
	return dsns
}

func (p *production) load(from, to string) {
	p.t.Helper()
	file := filepath.Join(p.t.TempDir(), "dump.sql")
	rig.Command{}.Run(p.t, p.server.Program(p.t, "pg_dump"), "--clean", "--if-exists", "-f", file, from).Succeeds()
	rig.Command{}.Run(p.t, p.server.Program(p.t, "psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, to).Succeeds()
}

// snapshot starts a server on a copy of the files, which has the same system identifier.
func (p *production) snapshot() *realpg.Server {
	s := p.server.Standby(p.t)
	execAt(p.t, s.AdminDSN(), "select pg_promote()")
	return s
}

// upgrade stops the server, and returns the one that pg_upgrade has made of it.
func (p *production) upgrade() *realpg.Server {
	t := p.t
	next := rig.OwnPostgres(t, nil)
	execAt(t, next.AdminDSN(), "drop database app")
	execAt(t, next.AdminDSN(), "drop role ringside")
	execAt(t, p.dsns[0], "select pg_drop_replication_slot(slot_name) from pg_replication_slots")
	from, to := textAt(t, p.server.AdminDSN(), "show data_directory"), textAt(t, next.AdminDSN(), "show data_directory")
	run := func(program string, args ...string) {
		command := append([]string{next.Program(t, program)}, args...)
		if os.Geteuid() == 0 {
			command = append(strings.Fields("runuser -u postgres --"), command...)
		}
		rig.Command{Dir: to}.Run(t, command...).Succeeds()
	}
	run("pg_ctl", "stop", "-D", from)
	run("pg_ctl", "stop", "-D", to)
	<-next.Done()
	bin := filepath.Dir(next.Program(t, "pg_upgrade"))
	run("pg_upgrade", "-U", "postgres", "-b", bin, "-B", bin, "-d", from, "-D", to)
	rig.Must(t, next.Restart(t.Context()))
	return next
}

func execAt(t *testing.T, dsn, sql string) {
	t.Helper()
	conn := rig.Connect(t, dsn)
	defer conn.Close(t.Context())
	_, err := conn.Exec(t.Context(), sql)
	rig.Must(t, err)
}

func textAt(t *testing.T, dsn, sql string) (text string) {
	t.Helper()
	conn := rig.Connect(t, dsn)
	defer conn.Close(t.Context())
	rig.Must(t, conn.QueryRow(t.Context(), sql).Scan(&text))
	return text
}

func wantAt(t *testing.T, dsn, sql, want string) {
	t.Helper()
	if got := textAt(t, dsn, sql); got != want {
		t.Fatalf("%s: got %s, want %s", sql, got, want)
	}
}
