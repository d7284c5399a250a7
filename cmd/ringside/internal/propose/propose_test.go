package propose

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// These tests ask no server. Those that do are in cmd/ringside.

func parsed(o Options, from Sources, env map[string]string) (*draft, error) {
	d := &draft{Options: o, getenv: func(name string) string { return env[name] }}
	return d, d.parseSources(from)
}

func loaded(t *testing.T, o Options, from Sources, env map[string]string) (*draft, *config.Config) {
	t.Helper()
	d, err := parsed(o, from, env)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := d.load()
	if err != nil {
		t.Fatalf("%v\n%s", err, d.render())
	}
	return d, cfg
}

func TestListenersAreOnLoopbackAndAvoidTheServers(t *testing.T) {
	for servers, want := range map[string]string{
		"127.0.0.1":                     "127.0.0.1:6380 127.0.0.1:6381 127.0.0.1:7946",
		"127.0.0.1,127.0.0.1:6380":      "127.0.0.1:6382 127.0.0.1:6381 127.0.0.1:7946",
		"127.0.0.1:6380,127.0.0.1:6381": "127.0.0.1:6383 127.0.0.1:6382 127.0.0.1:7946",
		"127.0.0.1:7946":                "127.0.0.1:6380 127.0.0.1:6381 127.0.0.1:7947",
	} {
		_, cfg := loaded(t, Options{Redis: []string{servers}}, Sources{}, nil)
		if got := cfg.Redis.Listen + " " + cfg.Admin.Listen + " " + cfg.Gossip.Listen; got != want {
			t.Errorf("%s: %s, want %s", servers, got, want)
		}
	}
}

func TestPasswordsStayOutOfTheText(t *testing.T) {
	const password = `zq7 ,p@ss/w'"${X}#`
	const escaped = `zq7%20,p%40ss%2Fw'%22$%7BX%7D%23`
	for _, test := range []struct{ redis, postgres, variable string }{
		{"redis://:" + password + "@127.0.0.1/3", "postgres://app:" + escaped + "@127.0.0.1/app", postgresPasswordVariable},
		{"rediss://me:" + escaped + "@127.0.0.1", "postgres://app@127.0.0.1/app?password=" + escaped, dsnVariable},
		{"env:URL", `host=127.0.0.1 password='zq7 ,p@ss/w\'"${X}#'`, dsnVariable},
		{"env:URL", "env:DSN", "DSN"},
	} {
		env := map[string]string{"URL": "redis://" + escaped + "@127.0.0.1", "DSN": "postgres://a:" + escaped + "@127.0.0.1/b"}
		d, cfg := loaded(t, Options{Redis: []string{test.redis}}, Sources{Postgres: test.postgres}, env)
		text := string(d.render())
		for _, step := range d.steps() {
			text += step.Command + step.Why
		}
		if strings.Contains(text, "zq7") || !strings.Contains(text, "${"+test.variable+"}") ||
			!strings.Contains(text, "export "+cachePasswordVariable+"=") {
			t.Errorf("%+v:\n%s", test, text)
		}
		pg, err := pgconn.ParseConfig(string(cfg.Shards[0].DSN))
		if err != nil || pg.Password != password || cfg.Caches[0].Password != password || cfg.DefaultCache.Password != password {
			t.Errorf("%+v: the passwords do not arrive (%v)", test, err)
		}
	}
}

func TestServersWithPasswordsOfTheirOwn(t *testing.T) {
	o := Options{Redis: []string{"redis://:one@127.0.0.1:1", "127.0.0.1:2", "rediss://me:three@127.0.0.1:3"}}
	_, cfg := loaded(t, o, Sources{}, map[string]string{cachePasswordVariable: "other"})
	if c := cfg.Caches; c[0].Password != "one" || c[1].Password != "" || c[1].TLS != nil ||
		c[2].Password != "three" || c[2].Username != "me" || c[2].TLS == nil {
		t.Errorf("%+v", c)
	}
}

func TestThePortKeepsTheServersPassword(t *testing.T) {
	for _, test := range []struct {
		servers       string
		env           map[string]string
		want, warning string
	}{
		{"127.0.0.1", nil, "", ""},
		{"redis://:one@127.0.0.1", nil, "one", ""},
		{"127.0.0.1", map[string]string{cachePasswordVariable: "one"}, "one", ""},
		{"redis://:one@127.0.0.1", map[string]string{passwordVariable: "own"}, "own", ""},
		{"redis://me:one@127.0.0.1", nil, "one", "add the user me under redis.users"},
		{"127.0.0.1:1 redis://:two@127.0.0.1:2", nil, "two", "that of 127.0.0.1:2"},
	} {
		d, cfg := loaded(t, Options{Redis: strings.Fields(test.servers)}, Sources{}, test.env)
		said := strings.Join(d.warnings, "")
		if string(cfg.Redis.Password) != test.want || !strings.Contains(said, test.warning) {
			t.Errorf("%+v: the password %q, with the warnings %q", test, string(cfg.Redis.Password), said)
		}
	}
}

func TestTokenAndPasswordComeFromTheEnvironment(t *testing.T) {
	o := Options{Redis: []string{"127.0.0.1"}}
	if d, cfg := loaded(t, o, Sources{}, nil); cfg.Admin.Token != "" || len(d.variables) > 0 {
		t.Errorf("with an empty environment:\n%s", d.render())
	}
	d, cfg := loaded(t, o, Sources{}, map[string]string{tokenVariable: "zq7t", passwordVariable: "zq7p"})
	if cfg.Admin.Token != "zq7t" || cfg.Redis.Password != "zq7p" || strings.Contains(string(d.render()), "zq7") {
		t.Errorf("with both set:\n%s", d.render())
	}
	o.Listen = "0.0.0.0:7000"
	if d, _ := loaded(t, o, Sources{}, nil); d.steps()[0].Command != "export RINGSIDE_PASSWORD=..." {
		t.Errorf("beyond loopback: %v", d.steps())
	}
}

func TestBadOptions(t *testing.T) {
	one := []string{"127.0.0.1:7000"}
	for _, test := range []struct {
		o    Options
		from Sources
		want string
	}{
		{Options{}, Sources{Postgres: "postgres://127.0.0.1/app"}, "name the Redis servers"},
		{Options{Redis: one}, Sources{Twemproxy: "file"}, "leave out --redis"},
		{Options{Redis: one}, Sources{Keyspaces: []string{"t"}}, "add --postgres DSN"},
		{Options{Redis: one}, Sources{Keyspaces: []string{"t"}, Postgres: "host=h", SQL: true}, "leave out --keyspace or"},
		{Options{Redis: one}, Sources{Pool: "alpha"}, "add --from-twemproxy"},
		{Options{Redis: []string{"redis://127.0.0.1/1", "127.0.0.1:6379"}}, Sources{}, "127.0.0.1:6379 is given twice"},
		{Options{Redis: []string{"redis://:zq7@127.0.0.1/16"}}, Sources{}, "serves the databases 0 to 15"},
		{Options{Redis: []string{"http://:zq7@127.0.0.1"}}, Sources{}, "--redis is "},
		{Options{Redis: []string{"redis://me:@127.0.0.1"}}, Sources{}, "has no password"},
		{Options{Redis: []string{"env:UNSET"}}, Sources{}, "UNSET, which is not set"},
		{Options{Redis: one}, Sources{Postgres: "Host=127.0.0.1;Password=zq7"}, "--postgres has semicolons"},
		{Options{Redis: one, Listen: "0.0.0.0:7000"}, Sources{}, "is the address of a cache server"},
		{Options{Redis: one, Listen: "nowhere"}, Sources{}, `--listen is "nowhere"`},
		{Options{Redis: one, Name: "a b"}, Sources{}, `--name is "a b": a name is`},
		{Options{Redis: one, Join: []string{"peer.example:7946"}}, Sources{}, "add --gossip"},
	} {
		_, err := parsed(test.o, test.from, nil)
		if _, ok := errors.AsType[InputError](err); !ok || !strings.Contains(err.Error(), test.want) ||
			strings.Contains(err.Error(), "zq7") {
			t.Errorf("%+v %+v: %v, want %s", test.o, test.from, err, test.want)
		}
	}
}

func TestWarningsOfDatabases(t *testing.T) {
	d, _ := loaded(t, Options{Redis: []string{"redis://127.0.0.1:1/3", "redis://127.0.0.1:2?db=3"}}, Sources{}, nil)
	d.servers[0].keys, d.servers[1].keys = map[int]int64{0: 1, 1: 1, 2: 1, 20: 1}, map[int]int64{0: 1, 2: 1}
	d.warnOfDatabases()
	wantAll(t, d.warnings, "database 2 holds keys on c1, c2", "keeps its database number, as in redis://127.0.0.1:6380/3",
		"database 20 holds keys")
}

// wantAll wants as many texts as parts, each with its part.
func wantAll(t *testing.T, texts []string, parts ...string) {
	t.Helper()
	if !slices.EqualFunc(texts, parts, strings.Contains) {
		t.Errorf("got %q\nwant %q", texts, parts)
	}
}

func tablesOf(names ...string) []table {
	tables := make([]table, len(names))
	for i, name := range names {
		tables[i].table, tables[i].asked = name, name
	}
	nameTables(tables)
	for i := range tables {
		tables[i].chooseKey([][]keyspace.Field{{{Name: "a:int"}}, {{Name: "id"}}})
	}
	return tables
}

func TestAnyTableNamesGiveAFileThatLoads(t *testing.T) {
	long := strings.Repeat("x", 62)
	d, _ := loaded(t, Options{Redis: []string{"127.0.0.1"}}, Sources{Postgres: "postgres://127.0.0.1/app"}, nil)
	d.database.tables = tablesOf("Users", "users", "_users", "_", "_.a", "rs", "row", "null", "_1", "s.t", long+"a", long+"b",
		"a b", "x\nkeyspaces: ${Y}\u2028z: \xff", "a.b.c")
	cfg, err := d.load()
	if err != nil {
		t.Fatalf("%v\n%s", err, d.render())
	}
	var patterns []string
	for _, k := range cfg.Keyspaces {
		patterns = append(patterns, strings.TrimSuffix(k.Pattern, ":{id}"))
	}
	want := []string{"users", "users-2", "users-3", "table", "table.a", "row:rs", "row:row", "null", "1", "s.t",
		long[:maxName], long[:maxName] + "-2"}
	if !slices.Equal(patterns, want) {
		t.Errorf("%q\n%s", patterns, d.render())
	}
}

func TestPatternsAvoidExistingKeys(t *testing.T) {
	for _, test := range []struct {
		keys    string
		partial bool
		prefix  string
		free    bool
	}{
		{"user users:1 x:user:1 row:user:1", false, "user:", true},
		{"user:1", false, "row:user:", false},
		{"user:1:cart", false, "row:user:", false},
		{"user:1 row:user:1", false, "CHOOSE-A-PREFIX:", false},
		{"other:1", true, "row:user:", true},
		{"user:1", true, "row:user:", false},
		{"row:user:1", true, "CHOOSE-A-PREFIX:", false},
	} {
		tables, use := tablesOf("user"), prefixUse{map[string]int{}, test.partial}
		for _, prefix := range prefixesOf(tables) {
			use.keys[prefix] = 0
		}
		for key := range strings.FieldsSeq(test.keys) {
			use.count(key)
		}
		if avoidKeys(tables, use); tables[0].prefix != test.prefix || (tables[0].collision == "") != test.free {
			t.Errorf("%+v: %+v", test, tables[0])
		}
	}
}

func TestVerdicts(t *testing.T) {
	for _, test := range []struct {
		outlook    cdc.Outlook
		unfollowed string
		unlimited  []bool
	}{
		{cdc.Outlook{}, "", []bool{true, true}},
		{cdc.Outlook{Left: map[string]string{"b": "unlogged"}}, "", []bool{true, false}},
		{cdc.Outlook{Left: map[string]string{"a": "grant", "b": "grant"}}, "table a, like all others: grant", []bool{true, true}},
		{cdc.Outlook{Hindrance: "wal_level", Advice: "set it", Left: map[string]string{"b": "unlogged"}},
			"wal_level; set it", []bool{true, true}},
	} {
		tables := tablesOf("a", "b")
		unfollowed := applyVerdicts(tables, compileAll(tables), make([]origin.TableReview, 2), test.outlook)
		unlimited := []bool{tables[0].limited == "", tables[1].limited == ""}
		if unfollowed != test.unfollowed || !slices.Equal(unlimited, test.unlimited) {
			t.Errorf("%+v: %q, %+v", test, unfollowed, tables)
		}
	}
}

func TestCureOfTheWALSettings(t *testing.T) {
	const role, keep = `alter role app replication;`, "alter system set max_slot_wal_keep_size = '10GB';"
	const restart = "`" + role + " " + keep + " alter system set wal_level = logical;` and restart PostgreSQL"
	type settings struct {
		version                                 int
		replication, logical, slotsLimited, sql bool
	}
	for w, want := range map[settings]string{
		{version: 150000}:                                    restart,
		{version: 150000, sql: true}:                         restart,
		{version: 150000, logical: true}:                     "`" + role + " " + keep + " select pg_reload_conf();`",
		{version: 150000, logical: true, slotsLimited: true}: "`" + role + "`",
		{version: 150000, logical: true, replication: true}:  "",
		{version: 140000}:                                    "",
	} {
		db := database{server: pgcatalog.Server{
			Version: w.version, Role: "app", Replication: w.replication, Connections: 100, SlotKeep: "-1", MayMute: !w.sql,
		}}
		if w.logical {
			db.server.WALLevel = "logical"
		}
		if w.slotsLimited {
			db.server.SlotKeep = "1GB"
		}
		if w.sql {
			db.app = &sqlApp{}
		}
		if got := strings.TrimPrefix(db.walCure(), "let a superuser run "); got != want {
			t.Errorf("%+v: %s, want %s", w, got, want)
		}
	}
}

func TestRefusedPassword(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGPASSFILE", filepath.Join(t.TempDir(), "absent"))
	for dsn, want := range map[string]string{
		"postgres://app@127.0.0.1/app":     "none was given): set PGPASSWORD, or write it into --postgres",
		"postgres://app:zq7@127.0.0.1/app": "(refused): correct --postgres",
	} {
		got := explainConnect(dsn, &pgconn.PgError{Code: codePassword, Message: "refused"}).Error()
		if !strings.Contains(got, want) || strings.Contains(got, "zq7") {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestAFurtherSidecar(t *testing.T) {
	const dsn = "postgres://app@127.0.0.1/app"
	d, _ := loaded(t, Options{Redis: []string{"127.0.0.1:1"}, Name: "second"}, Sources{Postgres: dsn}, nil)
	if d.fileName() != "ringside.yaml" {
		t.Errorf("the file of a new cluster is %s", d.fileName())
	}
	cluster, err := topology.FoundWith(topology.NewID(), []topology.Cache{
		{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, Gen: 1}, {Name: "c2", Addr: "127.0.0.1:2", Weight: 1, Gen: 1},
	}, []topology.Shard{
		{Name: "main", DSN: dsn, Weight: 1, MaxConnections: 8},
		{Name: "s1", DSN: dsn + "2", Weight: 1, MaxConnections: 8},
	}, nil, false)
	if err == nil {
		cluster, err = topology.SetTables(cluster,
			topology.Table{Name: "public.orders", Visible: true, Kind: topology.ShardedTable, Column: "tenant"},
			topology.Table{Name: "public.log", Visible: true, Kind: topology.ShardedTable, Column: "day"})
	}
	if err != nil {
		t.Fatal(err)
	}
	db := d.database
	db.cluster, db.tables = cluster, tablesOf("orders", "log", "notes")
	noteSharded(db.tables, cluster)
	for i := range db.tables {
		db.tables[i].followSharding([][]keyspace.Field{{{Name: "id"}}, {{Name: "tenant"}, {Name: "n"}}})
	}
	d.warnOfCluster()
	wantAll(t, d.warnings, "holds the catalog", "also has cache server c2 (127.0.0.1:2), shard s1 ("+dsn+"2). ")
	cfg, err := d.load()
	if err != nil {
		t.Fatalf("%v\n%s", err, d.render())
	}
	if k := cfg.Keyspaces; len(k) != 2 || !k[0].Sharded || k[0].ShardBy != "tenant" || k[1].Sharded ||
		cfg.Shards[0].Name != "main" {
		t.Errorf("the file is:\n%s", d.render())
	}
	if !slices.ContainsFunc(d.steps(), func(s Step) bool { return s.Command == "ringside serve -c second.yaml" }) {
		t.Errorf("the steps are %v", d.steps())
	}
}

const pools = `
alpha:
  listen: 0.0.0.0:22121
  hash: fnv1a_64
  hash_tag: "::"
  distribution: ketama
  auto_eject_hosts: true
  timeout: 400
  client_connections: 50
  redis: true
  redis_auth: zq7
  redis_db: 2
  servers:
   - 127.0.0.1:7001:1 Server1
   - 127.0.0.1:7002:3
   - ::1:7003:1 not/a/name
beta:
  listen: /run/beta.sock 0666
  redis: true
  redis_db: 5
  servers: ["127.0.0.1:7004:1"]
gamma:
  listen: 127.0.0.1:22123
  servers: ["127.0.0.1:11211:1"]
`

func poolFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "nutcracker.yml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestPools(t *testing.T) {
	path := poolFile(t, pools)
	d, cfg := loaded(t, Options{}, Sources{Twemproxy: path, Pool: "alpha"}, nil)
	want := []config.Cache{
		{Name: "server1", Addr: "127.0.0.1:7001", Weight: 1}, {Name: "c1", Addr: "127.0.0.1:7002", Weight: 3},
		{Name: "c2", Addr: "[::1]:7003", Weight: 1},
	}
	for i := range want {
		want[i].Password, want[i].PlainKeys = "zq7", "auto"
	}
	if !slices.Equal(cfg.Caches, want) || cfg.Redis.Listen != "127.0.0.1:22121" || cfg.Redis.Password != "zq7" ||
		cfg.Redis.MaxClients != 50 || cfg.Limits.ReplyTimeout != 400*time.Millisecond || strings.Contains(string(d.render()), "zq7") {
		t.Errorf("alpha:\n%s", d.render())
	}
	d.servers[0].keys = map[int]int64{2: 1}
	if err := d.warnOfPool(); err != nil || !d.placesLikePool() || d.sharesWithPool() {
		t.Fatal(err)
	}
	wantAll(t, d.warnings, "the sidecar on loopback", "SWAPDB 0 2", `hash_tag "::"`, "auto_eject_hosts")
	d.servers[1].keys = map[int]int64{0: 1}
	if err := d.warnOfPool(); err == nil || !strings.Contains(err.Error(), "move other keys out") {
		t.Errorf("with keys in database 0: %v", err)
	}
	d.servers[0].keys = nil
	if err := d.warnOfPool(); err != nil || !d.sharesWithPool() || d.spreadDatabase() != 0 {
		t.Errorf("with keys in database 0 only: %v", err)
	}

	d, cfg = loaded(t, Options{}, Sources{Twemproxy: path, Pool: "beta"}, nil)
	d.servers[0].keys = map[int]int64{5: 1}
	if err := d.warnOfPool(); err != nil || cfg.Redis.Listen != "unix:/run/beta.sock" || cfg.Redis.SocketMode != 0o666 {
		t.Errorf("beta: %v\n%s", err, d.render())
	}
	wantAll(t, d.warnings, "must select database 5")
}

// Guards that the file has each server as twemproxy hashes it, and that only then both proxies are said to share keys.
func TestPoolPlacement(t *testing.T) {
	const servers = "a:\n  redis: true\n  servers: ['localhost:7001:2 Redis 1', 'localhost:7002:1', 'localhost:11211:3']\n"
	d, cfg := loaded(t, Options{}, Sources{Twemproxy: poolFile(t, servers+"  hash: crc16\n  hash_tag: '{}'")}, nil)
	want := "&{crc16 ketama {} [{c1 Redis 1 2} {c2 localhost:7002 1} {c3 localhost 3}]}"
	if got := fmt.Sprint(cfg.Redis.Twemproxy); got != want || strings.Contains(fmt.Sprint(d.steps()), "Stop the application") {
		t.Errorf("the key twemproxy is %s, and the steps are %v", got, d.steps())
	}
	for setting, warning := range map[string]string{"hash: jenkins": `hash "jenkins"`, "distribution: random": `"random"`} {
		d, cfg := loaded(t, Options{}, Sources{Twemproxy: poolFile(t, servers+"  "+setting)}, nil)
		if err := d.warnOfPool(); err != nil || cfg.Redis.Twemproxy != nil {
			t.Errorf("%s: %v\n%s", setting, err, d.render())
		}
		wantAll(t, d.warnings, warning, "no timeout")
		wantAll(t, []string{fmt.Sprint(d.steps())}, "Stop the application's traffic")
	}
}

func TestBadPools(t *testing.T) {
	const redis = "a:\n  redis: true\n"
	for _, test := range []struct{ text, pool, want string }{
		{pools, "", "the Redis pools alpha, beta, and each becomes a cluster of its own: choose one with --pool"},
		{pools, "delta", "give --pool one of alpha, beta, gamma"},
		{pools, "gamma", "pool gamma is for memcached"},
		{"a: {servers: ['127.0.0.1:1:1']}", "", "pool a is for memcached"},
		{"", "", "not a configuration of twemproxy"},
		{"redis_auth: zq7", "", "not a configuration of twemproxy"},
		{redis + "  redis_auth: *zq7", "", "not a configuration of twemproxy"},
		{redis, "", "pool a has no servers"},
		{redis + "  servers: ['127.0.0.1:6379']", "", "line 3: servers of pool a has \"127.0.0.1:6379\": a server is host:port:weight"},
		{redis + "  servers: ['/run/redis.sock:1']", "", "by TCP only"},
		{redis + "  timeout: soon", "", "line 3: timeout of pool a must be a whole number"},
	} {
		_, err := parsed(Options{}, Sources{Twemproxy: poolFile(t, test.text), Pool: test.pool}, nil)
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "zq7") {
			t.Errorf("%q: %v, want %s", test.text, err, test.want)
		}
	}
}
