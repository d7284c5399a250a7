package doctor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/cache"
	"ringside/internal/pgcatalog"
	"ringside/shard/cdc"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const twoOfEach = `name: a1
data_dir: /data
redis: { password: hunter2 }
gossip: { listen: "127.0.0.1:7946" }
catalog: { dsn: "postgres://app:hunter2@pg1/app" }
caches: [{ name: c1, addr: "r1:6379", password: hunter2 }, { name: c2, addr: "r2:6379" }]
shards:
  - { name: s1, dsn: "postgres://app:hunter2@pg1/app", max_connections: 20 }
  - { name: s2, dsn: "postgres://app:hunter2@pg2/app", max_connections: 20 }
keyspaces:
  - { name: user, pattern: "user:{id:int}", table: users, ttl: 1m }
  - { name: item, pattern: "item:{id:int}", table: items, ttl: 1m }
`

// wellFacts are those of servers that lack nothing, before a first start. users, items and notes have the oids 1 to 3.
func wellFacts(t *testing.T) *facts {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ringside.yaml")
	if err := os.WriteFile(path, []byte(twoOfEach), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(path, func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	f := &facts{cfg: cfg, file: "my file.yaml"}
	if f.topology, err = firstTopology(cfg); err != nil {
		t.Fatal(err)
	}
	f.listServers()
	for i := range f.caches {
		c := &f.caches[i]
		c.facts, c.maxMemory, c.policy = cache.Facts{RunID: c.Name, AOF: true}, 1<<30, "volatile-lru"
	}
	f.caches[0].access.Password = "hunter2"
	for i := range f.databases {
		db := &f.databases[i]
		db.at = endpointOf("dsn", db.dsn)
		db.Server = pgcatalog.Server{
			MayMute: true, Instance: db.name, Version: 150000, Release: "15.0", Database: "app", Role: "app", Replication: true,
			CreatesSchemas: true, OwnsPublication: true, WALLevel: "logical", SlotKeep: "1GB", MaxSlots: 1,
			MaxSenders:  1,
			Connections: 40, RoleLimit: -1, DatabaseLimit: -1,
		}
		db.defs = sketch("users: id\nitems: id\nnotes: id").defs
		db.served = map[string]served{"user": {table: db.defs.Table(1)}, "item": {table: db.defs.Table(2)}}
	}
	return f
}

// onBoth makes one change to both shards.
func onBoth(change func(*database)) func(*facts) {
	return func(f *facts) {
		change(&f.databases[0])
		change(&f.databases[1])
	}
}

// refer adds a foreign key from a column of one table to the id of another. The tables are given by oid.
func refer(db *database, from uint32, column string, to uint32) {
	k := &pgcatalog.ForeignKey{Quoted: "fk", ToOID: to, Columns: []string{column}, Referred: []string{"id"},
		From: db.defs.Table(from), To: db.defs.Table(to)}
	k.From.ForeignKeys, k.To.Referrers = append(k.From.ForeignKeys, k), append(k.To.Referrers, k)
}

func refusePassword(db *database) { db.err, db.failed = &pgconn.PgError{Code: codePassword}, db.at }

// redisError is a reply of Redis, as go-redis knows one.
type redisError string

func (e redisError) Error() string { return string(e) }
func (redisError) RedisError()     {}

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*facts)
		want   []string // faults and warnings, as "level kind servers: commands"
	}{
		{"all is well", func(*facts) {}, nil},
		{"one cause on two shards", onBoth(func(db *database) { db.WALLevel = "replica" }),
			[]string{"fault wal_level s1,s2: alter system set wal_level = logical;"}},
		{"ownership cures the rights and row security", onBoth(func(db *database) {
			for i := range 2 {
				x := db.defs.Tables[i]
				x.Access.Owns, x.Access.Lacks, x.Access.Secured = false, []string{"select"}, true
				db.served[db.keyspaces[i].Name] = served{table: x,
					TableReview: origin.TableReview{Refusal: &origin.TableError{}}}
			}
		}), []string{"fault ownership s1,s2: grant boss to app;"}},
		{"forced row security is told once", onBoth(func(db *database) {
			db.defs.Tables[0].Access.Secured, db.defs.Tables[0].ForcedPolicy = true, true
		}), []string{"fault row_security s1,s2: alter role app bypassrls;"}},
		{"a table that is published and guarded need not be owned", onBoth(func(db *database) {
			db.defs.Tables[0].Access.Owns, db.defs.Tables[0].HasGuard = false, true
			db.publication.Tables = map[string]cdc.FollowedTable{"user": {Published: true}}
		}), nil},
		{"a primary key cures the replica identity too", onBoth(func(db *database) {
			db.defs.Tables[0].Keys = nil
			db.publication.Tables = map[string]cdc.FollowedTable{"user": {Unfit: "keyless", Identity: true}}
		}), []string{"fault primary_key s1,s2: alter table public.users add primary key (id);"}},
		{"a dot in a name is cured by a rename", onBoth(func(db *database) {
			db.defs.Tables[0].Schema, db.defs.Tables[0].QuotedSchema = "x.y", `"x.y"`
			db.defs.Index()
		}), []string{`fault dotted_name s1,s2: alter schema "x.y" rename to "x_y";`}},
		{"a foreign key between shard keys holds",
			onBoth(func(db *database) { refer(db, 2, "id", 1) }), nil},
		{"a foreign key without the shard key depends on the rows", onBoth(func(db *database) {
			refer(db, 2, "owner", 1)
		}), []string{"warning links s1,s2: ringside move plan"}},
		{"a sharded table may not refer to a home table", onBoth(func(db *database) {
			refer(db, 2, "owner", 3)
		}), []string{"fault foreign_keys s1,s2: alter table public.items drop constraint fk;"}},
		{"the SQL port commits in two phases", func(f *facts) {
			f.cfg.Postgres, f.databases[0].MaxPrepared = &config.Postgres{}, 10
		}, []string{"fault prepared_transactions s2: alter system set max_prepared_transactions = 40;"}},
		{"a frozen sidecar is not noticed behind a pooler", func(f *facts) {
			onBoth(func(db *database) { db.MaxPrepared = 10 })(f)
			f.cfg.Postgres, f.databases[0].pooled = &config.Postgres{}, true
		}, []string{`warning frozen_sidecar s1: dsn: "postgres://app@pg1:5432/app"`}},
		{"nor by rare polls", func(f *facts) {
			onBoth(func(db *database) { db.MaxPrepared = 10 })(f)
			f.cfg.Postgres, f.cfg.ViewTTL = &config.Postgres{}, 6*f.cfg.ViewTTL
		}, []string{"warning frozen_sidecar s1,s2: view_ttl: 5s"}},
		{"a home table may not refer to a sharded one",
			func(f *facts) { refer(&f.databases[0], 3, "id", 1) },
			[]string{"fault foreign_keys s1: alter table public.notes drop constraint fk;"}},
		{"an array of oids can refer to large objects too", onBoth(func(db *database) {
			users := db.defs.Tables[0]
			db.defs.LargeObjects = true
			users.Columns = append(users.Columns, pgcatalog.TableColumn{Name: "files", Quoted: "files", HoldsOIDs: true})
		}), []string{"fault large_objects s1,s2: ringside move plan"}},
		{"shards differ", func(f *facts) { f.databases[1].defs.Tables[0].Columns[0].Type = "text" },
			[]string{"fault differs s2: pg_dump -h pg1 -p 5432 -U app -d app --schema-only -t public.users"}},
		{"obstacles of other tables are notes", onBoth(func(db *database) { db.defs.Tables[2].Keys = nil }), nil},
		{"shards of one server share its limits",
			func(f *facts) { f.databases[1].Instance, f.databases[1].Database = "s1", "other" },
			[]string{
				"fault slots s1,s2: alter system set max_replication_slots = 6;",
				"fault senders s1,s2: alter system set max_wal_senders = 6;",
				"warning connections s1,s2: alter system set max_connections = 93;",
			}},
		{"a shard's own slot and sender count as free", func(f *facts) {
			db := &f.databases[0]
			db.Senders, db.Slots = 1, []pgcatalog.Slot{{Name: cdc.ClusterSlotName(f.topology.ID(), "s1"), Active: true,
				Here: true}}
		}, nil},
		{"the attempt at replication counts, not the attribute",
			onBoth(func(db *database) { db.Replication = false }), nil},
		{"a refused attempt", func(f *facts) { f.databases[1].streamErr = &pgconn.PgError{Code: codePrivilege} },
			[]string{"fault replication s2: alter role app replication;"}},
		{"the cure of invalidation: off is complete", func(f *facts) {
			f.cfg.Invalidation = "off"
			onBoth(func(db *database) { db.Replication, db.WALLevel, db.SlotKeep = false, "replica", unlimited })(f)
		}, []string{"warning invalidation s1,s2: alter role app replication; " + limitSlots + " " + reload +
			" alter system set wal_level = logical; invalidation: wal"}},
		{"cached tables need the WAL, also without keyspaces", func(f *facts) {
			db := &f.databases[1]
			db.keyspaces, db.cached, db.WALLevel = nil, []string{"public.users"}, "replica"
		}, []string{"fault wal_level s2: alter system set wal_level = logical;"}},
		{"cached tables need format 3", func(f *facts) {
			onBoth(func(db *database) { db.MaxPrepared = 10 })(f)
			c := f.topology.Content()
			c.Format, f.cfg.Postgres = topology.Format2, &config.Postgres{CachedTables: []string{"users"}}
			f.topology, f.topologyErr = topology.New(c)
		}, []string{"warning format : ringside cluster upgrade ringside table cache --all"}},
		{"new tables need the WAL, also in an empty database", func(f *facts) {
			db := &f.databases[1]
			db.keyspaces, db.cachesNew, db.WALLevel = nil, true, "replica"
		}, []string{"fault wal_level s2: alter system set wal_level = logical;"}},
		{"new tables need format 4", func(f *facts) {
			onBoth(func(db *database) { db.MaxPrepared = 10 })(f)
			c := f.topology.Content()
			c.Format, f.cfg.Postgres = topology.Format3, &config.Postgres{CacheNewTables: true}
			f.topology, f.topologyErr = topology.New(c)
		}, []string{"warning format : ringside cluster upgrade ringside table cache --all --follow"}},
		{"the port lacks the servers' password", func(f *facts) { f.cfg.Redis.Password = "" },
			[]string{`warning no_password : password: "env:RINGSIDE_PASSWORD"`}},
		{"a system catalog is withheld", func(f *facts) {
			f.databases[1].err = &pgconn.PgError{Code: codePrivilege, Message: "permission denied for table pg_proc"}
		}, []string{"fault unreadable s2: grant select on pg_catalog.pg_proc to public;"}},
		{"a wrong password is corrected in the file", func(f *facts) { refusePassword(&f.databases[0]) },
			[]string{`fault credentials s1: dsn: "env:DSN_S1"`}},
		{"a shard that the file lacks is listed", func(f *facts) {
			f.databases[1].entry = entry("shards", -1)
			refusePassword(&f.databases[1])
		}, []string{`fault credentials s2: - { name: "s2", dsn: "env:DSN_S2" }`}},
		{"a cache server that the file lacks is listed", func(f *facts) {
			f.caches[1].entry, f.caches[1].err = entry("caches", -1), redisError("NOAUTH Authentication required.")
		}, []string{`fault credentials c2: - { name: "c2", addr: "r2:6379", password: "env:PASSWORD_C2" }`}},
		{"PostgreSQL 14", onBoth(func(db *database) { db.Version, db.WALLevel = 140000, "replica" }),
			[]string{"fault version s1,s2: invalidation: off"}},
		{"synchronous standbys", func(f *facts) {
			f.databases[0].Synchronous, f.databases[1].Synchronous = "ANY 1 (*)", "b"
		},
			[]string{"warning synchronous_standby_names s1: alter system set synchronous_standby_names = 'NAME'; " +
				reload}},
		{"without the catalog nothing is said of markers", func(f *facts) {
			f.topologyErr = errors.New("refused")
			f.databases[0].err, f.databases[0].failed = f.topologyErr, f.databases[0].at
			f.caches[0].marker = topology.Marker{Epoch: 4, Cluster: "abc"}
			f.databases[1].cluster, f.databases[1].WALLevel = &topology.Identity{Format: 2, ID: "abc"}, "replica"
		}, []string{
			"fault unreachable s1: pg_isready -h pg1 -p 5432 -U app -d app",
			"fault wal_level s2: alter system set wal_level = logical;",
		}},
		{"the marker of a cluster that is gone",
			func(f *facts) { f.caches[1].marker = topology.Marker{Epoch: 4, Cluster: "abc"} },
			[]string{"fault marker c2: ringside cache claim c2"}},
		{"keys on a disposable server", func(f *facts) {
			f.caches[0].PlainKeys, f.caches[0].facts.AOF, f.caches[0].keys.all = topology.Disposable, false, 5
		}, []string{"warning disposable c1: plain_keys: keep"}},
		{"eviction matters only for kept keys", func(f *facts) {
			f.caches[0].facts.Evicts, f.caches[1].facts = "allkeys-lru", cache.Facts{RunID: "c2", Evicts: "allkeys-lru"}
		}, []string{"warning eviction c1: redis-cli -h r1 -p 6379 --askpass config set maxmemory-policy volatile-lru"}},
		{"a taken address", func(f *facts) {
			f.machine.listeners = []listener{{"redis", "127.0.0.1:6380", syscall.EADDRINUSE}}
		},
			[]string{`fault listen : listen: "127.0.0.1:6390"`}},
		{"only the Redis port is sent to loopback", func(f *facts) {
			f.machine.listeners = []listener{{"redis", "0.0.0.0:6380", nil}, {"admin", "0.0.0.0:6381", nil}}
		}, []string{`warning exposed : listen: "127.0.0.1:6380"`, "warning exposed : "}},
		{"the sidecar's own address", func(f *facts) {
			f.machine = machine{running: true, listeners: []listener{{"redis", "127.0.0.1:6380", syscall.EADDRINUSE}}}
		}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := wellFacts(t)
			c.change(f)
			report := f.judge()
			var got []string
			for _, x := range report.Findings {
				var commands []string
				for _, cure := range x.Cures {
					commands = append(commands, cure.Commands...)
				}
				if x.Level != Note {
					got = append(got, fmt.Sprintf("%s %s %s: %s", x.Level, x.Kind, strings.Join(x.Servers, ","),
						strings.Join(commands, " ")))
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
			var text strings.Builder
			if err := report.WriteText(&text); err != nil || strings.Contains(text.String(), "hunter2") {
				t.Errorf("%v:\n%s", err, &text)
			}
		})
	}
}

func TestTextSays(t *testing.T) {
	for _, c := range []struct {
		change func(*facts)
		want   []string // in this order
	}{
		{func(f *facts) { f.caches[0].keys.all, f.caches[0].others = 750, []int{2} },
			[]string{"750 keys in database 0, and keys in 1 other database"}},
		{func(f *facts) { f.caches[0].maxMemory = 0 }, []string{"also your own keys that have a TTL", "volatile-lru"}},
		{func(f *facts) { f.caches[0].facts.Evicts = "allkeys-lru" }, []string{"also your own keys that have a TTL"}},
		{func(f *facts) {
			db := &f.databases[1]
			db.err, db.failed = errors.New("failed:\n\ta: server refused TLS connection\n\ta: timeout"), db.at
		}, []string{"failed: a: timeout"}},
		{func(f *facts) { // the SQL port is added to the file of a running cluster
			f.cfg.Postgres = &config.Postgres{}
			onBoth(func(db *database) {
				db.Schema = &pgcatalog.OwnSchema{AsShard: true, ServesShard: true, ServesCatalog: true}
			})(f)
		}, []string{"triggers on sharded tables and on those of keyspaces"}},
		{func(f *facts) {
			*f = *oneShard(t, sketch("users: id"))
			f.cfg.Postgres, f.databases[0].MayMute = &config.Postgres{}, false
			f.cfg.Shards = append(f.cfg.Shards, config.Shard{Name: "s2"})
		}, []string{"shard add will be refused", "grant set on parameter session_replication_role to app;",
			"alter system set max_prepared_transactions = 40;"}},
		{func(f *facts) {
			f.databases[0].Slots = []pgcatalog.Slot{
				{Name: "debezium", Plugin: "pgoutput", Here: true}, {Name: "audit", Plugin: "wal2json", Here: true},
				{Name: "standby"}, {Name: "elsewhere", Plugin: "pgoutput"},
			}
		}, []string{"message.prefix.exclude.list=ringside.*", "pgoutput: debezium note",
			"filter-msg-prefixes=ringside,", "wal2json: audit"}},
		{func(f *facts) { f.cfg.Invalidation = "off" }, []string{"raise each keyspace's ttl", "invalidation: wal"}},
		{func(f *facts) { refusePassword(&f.databases[0]) }, []string{"refuses the password", "shards[0], catalog"}},
		{func(f *facts) {
			f.databases[0].at.hasPassword = false
			refusePassword(&f.databases[0])
		}, []string{"neither the dsn nor PGPASSWORD has one"}},
		{func(f *facts) { refer(&f.databases[0], 3, "id", 1) },
			[]string{"FAULT", "only if you can do without", "-- alter table public.notes drop constraint fk;"}},
		{func(f *facts) { f.databases[0].defs.Tables[2].Keys = nil }, []string{
			"ONLY IF YOU WANT TO SHARD", "Nothing is in the way of items (by id), users (by id).",
			"notes", "no primary key", "-- alter table public.notes add primary key",
		}},
	} {
		f := wellFacts(t)
		c.change(f)
		var text strings.Builder
		if err := f.judge().WriteText(&text); err != nil {
			t.Fatal(err)
		}
		rest, found := strings.Join(strings.Fields(text.String()), " "), false
		for _, phrase := range c.want {
			if _, rest, found = strings.Cut(rest, phrase); !found {
				t.Errorf("%q is missing or misplaced in:\n%s", phrase, &text)
			}
		}
	}
}

func TestSummaryNamesTheNextStep(t *testing.T) {
	for _, c := range []struct {
		change func(*facts)
		want   string
	}{
		{func(*facts) {}, "0 faults, 0 warnings, 1 note. Next: ringside serve -c 'my file.yaml'"},
		{func(f *facts) { f.machine.running = true }, "0 faults, 0 warnings, 1 note. Next: ringside status"},
		{func(f *facts) { f.databases[0].WALLevel = "minimal" },
			"1 fault, 0 warnings, 1 note. Next: fix each fault, then run: ringside doctor -c 'my file.yaml'"},
		{func(f *facts) { f.caches[0].keys.strays.count = 1 }, "1 fault, 0 warnings, 1 note. " +
			"Next: the fixes need a running sidecar, so run: ringside serve -c 'my file.yaml'"},
	} {
		f := wellFacts(t)
		c.change(f)
		if got := f.judge().Summary; got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestTextStaysShortAndPrintable(t *testing.T) {
	f := wellFacts(t)
	for n := range uint32(500) {
		name := fmt.Sprintf("\x1b[2J%d", n)
		f.databases[0].defs.Tables = append(f.databases[0].defs.Tables, &table{
			OID: n + 10, Kind: "r", Name: name, Quoted: name, Schema: name, QuotedSchema: name, Access: &pgcatalog.Access{Owns: true},
		})
	}
	f.databases[0].defs.Index()
	report := f.judge()
	var text strings.Builder
	if err := report.WriteText(&text); err != nil {
		t.Fatal(err)
	}
	if len(report.Tables) != 503 || strings.Count(text.String(), "\n") > 80 || strings.Contains(text.String(), "\x1b") {
		t.Errorf("%d tables:\n%q", len(report.Tables), &text)
	}
}
