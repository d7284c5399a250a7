package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"ringside/cmd/ringside/internal/doctor"
	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

const doctorPassword = "s3cr3t-pw"

func TestDoctorWithPostgreSQL(t *testing.T) {
	t.Parallel()
	rig.Permit(t)
	dir, err := os.MkdirTemp("", "doctor") // the server's account could not enter a t.TempDir
	if err == nil {
		err = os.Chmod(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	options := realpg.Options{Dir: filepath.Join(dir, "data"), Settings: map[string]string{
		"fsync": "off", "autovacuum": "off", "wal_level": "replica", "max_replication_slots": "0",
		"max_connections": "40",
	}}
	pg, err := realpg.Start(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = pg.Stop(), os.RemoveAll(dir) })
	// The rig passes its settings as arguments, which go before those of ALTER SYSTEM. So restart passes those too.
	restart := func(t *testing.T) {
		const altered = `select json_object_agg(name, setting) from pg_file_settings
where sourcefile like '%.auto.conf'`
		if err := json.Unmarshal([]byte(runSQL(t, pg.AdminDSN(), altered)), &options.Settings); err != nil {
			t.Fatal(err)
		}
		options.Port = pg.Port()
		if err := pg.Stop(); err != nil {
			t.Fatal(err)
		}
		next, err := realpg.Start(t.Context(), options)
		if err != nil {
			t.Fatal(err)
		}
		pg = next
	}
	if !t.Run("it changes nothing, and its cures lead to a well cluster",
		func(t *testing.T) { doctorCures(t, pg, restart) }) {
		return // the others need the cured settings
	}
	t.Run("several shards", func(t *testing.T) {
		rig.Soak(t)
		doctorShards(t, pg)
	})
	t.Run("the SQL endpoint", func(t *testing.T) {
		rig.Soak(t)
		doctorEndpoint(t, pg)
	})
	t.Run("a pooler", func(t *testing.T) {
		rig.Soak(t)
		doctorPooler(t, pg)
	})
	t.Run("unusable databases", func(t *testing.T) { doctorUnusable(t, pg) })
}

func doctorDSN(pg *realpg.Server, role, database string) string {
	return fmt.Sprintf("postgres://%s:%s@127.0.0.1:%d/%s", role, doctorPassword, pg.Port(), database)
}

func doctorCures(t *testing.T, pg *realpg.Server, restart func(*testing.T)) {
	runSQL(t, pg.AdminDSN(), `create role "Side-car" login; create role app`)
	runSQL(t, pg.AdminDSN(), `create database "My-shop" owner app`)
	super, dsn := doctorDSN(pg, "postgres", "My-shop"), doctorDSN(pg, "Side-car", "My-shop")
	runSQL(t, super, `create schema "Sales"; create table "Sales"."Order" (id int primary key, note text);
create table tags (id int primary key, name text not null unique); alter table tags owner to app;
create unlogged table carts (id uuid primary key); alter table carts owner to app;
create table secrets (id int primary key); alter table secrets owner to app;
alter table secrets enable row level security, force row level security;
create table locked (id serial primary key); insert into "Sales"."Order" values (1, 'first')`)
	server := rig.Redis(t, "--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru")
	direct := rig.DialRedis(t, server.Addr(), 0).Client
	direct.MSet(t.Context(), "session:1", "a", "order:7", "b")
	direct.Do(t.Context(), "acl", "setuser", "side", "on", ">"+doctorPassword, "~*", "&*", "+@all", "-unlink",
		"-client|kill")

	e := newExaminee(t, pg)
	e.superusers["s1"] = super
	e.set("catalog", "dsn: "+dsn)
	e.set("caches[0]", "name: c1", "addr: "+server.Addr(), "username: side", "password: "+doctorPassword)
	e.set("shards[0]", "name: s1", "dsn: "+dsn)
	e.set("keyspaces[0]", "name: order", `pattern: "order:{id:int}"`, "table: Sales.Order", "ttl: 1h")
	e.set("keyspaces[1]", "name: tag", `pattern: "tag:{name}"`, "table: tags", "ttl: 1h")
	e.set("keyspaces[2]", "name: cart", `pattern: "cart:{id:uuid}"`, "table: carts", "ttl: 1h")
	e.set("keyspaces[3]", "name: secret", `pattern: "secret:{id:int}"`, "table: secrets", "ttl: 1h")

	// Every change in PostgreSQL takes a transaction id, and Redis counts its changes and the calls of each command.
	state := func() string {
		dump := e.shell("pg_dumpall -d " + super)
		return regexp.MustCompile(`(?m)^\\(un)?restrict .*$`).ReplaceAllString(dump, "") +
			runSQL(t, super, `select pg_snapshot_xmax(pg_current_snapshot()) || '/' || count(*)
from pg_replication_slots`) +
			direct.InfoMap(t.Context(), "persistence").Item("Persistence", "rdb_changes_since_last_save")
	}
	migration, err := pgx.Connect(t.Context(), super)
	if err != nil {
		t.Fatal(err)
	}
	before := state()
	direct.ConfigResetStat(t.Context())
	first := []string{
		"fault acl c1", "fault rights s1", "fault wal_level s1", "fault replication s1", "fault slots s1",
		"fault ownership s1", "fault rights s1", "fault replica_identity s1", "fault unlogged s1", "warning hidden",
		"warning eviction c1", "warning connections s1", "warning max_slot_wal_keep_size s1", "fault row_security s1",
		"warning no_password",
	}
	e.env["RINGSIDE_PASSWORD"] = doctorPassword
	report := e.finds(first...)
	text := ringside(t, e.env, "doctor", "-c", e.path)
	if lines := strings.Split(strings.TrimSpace(text.stdout), "\n"); lines[len(lines)-1] != report.Summary ||
		strings.Contains(text.String(), doctorPassword) || text.code != exitFailed {
		t.Errorf("want exit 1, the summary last, and no password: %v", text)
	}
	if after := state(); after != before {
		t.Errorf("doctor has changed something:\n%s\nwas:\n%s", after, before)
	}
	for name := range direct.InfoMap(t.Context(), "commandstats").Val()["Commandstats"] {
		name = strings.TrimPrefix(name, "cmdstat_")
		if slices.Contains(direct.ACLCatArgs(t.Context(), &redis.ACLCatArgs{Category: "write"}).Val(), name) {
			t.Errorf("doctor has sent the write command %s", name)
		}
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(e.path), "topology")); err == nil {
		t.Error("doctor has written to data_dir")
	}
	// If doctor asked for any lock on these tables, it would wait, and fail.
	if _, err := migration.Exec(t.Context(), `begin; lock table locked, tags, "Sales"."Order"`); err != nil {
		t.Fatal(err)
	}
	e.finds(first...)
	_ = migration.Close(t.Context())

	e.cure(report)
	restart(t)
	if report = e.finds(); !strings.HasSuffix(report.Summary, "ringside serve -c "+e.path) {
		t.Errorf("the summary is %q", report.Summary)
	}
	e.serve()
	client := redis.NewClient(&redis.Options{Addr: e.redis, Password: doctorPassword})
	defer client.Close()
	for _, note := range []string{"first", "second", "third"} { // with a ttl of an hour, only the WAL brings these
		runSQL(t, super, `update "Sales"."Order" set note = '`+note+`'`)
		rig.Await(t, "the row has the note "+note, func() bool {
			return client.HGet(t.Context(), "row:order:1", "note").Val() == note
		})
	}
	e.awaitStatus(exitDone, "")
	if report = e.finds(); !strings.Contains(report.Summary, "ringside status") {
		t.Errorf("beside the sidecar, the summary is %q", report.Summary)
	}

	// Another cluster's file names the same servers.
	other := newExaminee(t, pg)
	other.set("catalog", "dsn: "+pg.AdminDSN())
	other.set("caches[0]", "name: c1", "addr: "+server.Addr())
	other.set("shards[0]", "name: s1", "dsn: "+dsn)
	other.finds("fault foreign s1")
}

// doctorShards also compares doctor's list of tables with the verdicts of `table shard` and `move plan`.
func doctorShards(t *testing.T, pg *realpg.Server) {
	runSQL(t, pg.AdminDSN(), `create role shop login replication`)
	e := newExaminee(t, pg)
	for i, name := range []string{"s1", "s2"} {
		runSQL(t, pg.AdminDSN(), "create database "+name+" owner shop")
		e.superusers[name] = doctorDSN(pg, "postgres", name)
		e.set(fmt.Sprintf("shards[%d]", i), "name: "+name, "dsn: "+doctorDSN(pg, "shop", name), "max_connections: 8")
		runSQL(t, doctorDSN(pg, "shop", name), `create table country (id int primary key);
create table users (id int primary key, country int references country);
create table orders (id int, user_id int references users, primary key (user_id, id));
create function touch() returns trigger language plpgsql as 'begin return new; end';
create trigger touch before update on users for each row execute function touch();
alter table users enable always trigger touch`)
	}
	runSQL(t, doctorDSN(pg, "shop", "s1"), `create table carts (id int primary key);
create table films (id int primary key); insert into films select generate_series(1, 100);
create table log (line text); create table days (day date primary key);
create table codes (code char(3) primary key);
create table parent (id int primary key); create table child (primary key (id)) inherits (parent);
create table pay (at date, id serial, mail text, primary key (at, id), unique (at, mail)) partition by range (at);
create table pay1 partition of pay default; alter table pay1 add foreign key (id) references country`)
	e.set("catalog", "dsn: "+doctorDSN(pg, "shop", "s1"))
	e.set("caches[0]", "name: c1", "addr: "+rig.Redis(t).Addr())
	e.set("keyspaces[0]", "name: user", `pattern: "user:{id:int}"`, "table: users", "ttl: 1h")
	e.set("keyspaces[1]", "name: order", `pattern: "order:{user_id:int}:{id:int}"`, "shard_by: user_id",
		"table: orders", "ttl: 1h")
	e.set("keyspaces[2]", "name: cart", `pattern: "cart:{id:int}"`, "table: carts", "ttl: 1h")
	e.set("keyspaces[3]", "name: film", `pattern: "film:{id:int}"`, "table: films", "ttl: 1h")
	e.set("keyspaces[4]", "name: country", `pattern: "country:{id}"`, "table: country", "ttl: 1h", "sharded: false")
	e.cure(e.finds("fault table s2", "fault placement", "fault keyspace s1", "fault foreign_keys s1,s2",
		"fault triggers s1,s2", "fault enabled_triggers s1,s2"))
	report := e.finds()
	e.serve()
	e.awaitStatus(exitDone, "")

	var got []string
	for _, table := range report.Tables {
		got = append(got, fmt.Sprint(table))
		refused := slices.ContainsFunc(table.Obstacles, func(o doctor.Obstacle) bool {
			return slices.Contains([]string{"sharding/primary_key", "sharding/column", "sharding/inheritance"}, o.Kind)
		})
		check := fmt.Sprintf(`do $$ begin perform ringside.check_table('%s', '%s');
perform set_config('x.y', 'false', false);
exception when others then perform set_config('x.y', 'true', false); end $$; show x.y`, table.Name, table.By)
		if verdict := runSQL(t, e.superusers["s1"], check); verdict != fmt.Sprint(refused) {
			t.Errorf("doctor says %v, but the sidecar's refusal is %s", table, verdict)
		}
	}
	want := []string{
		"{carts id []}", "{child id [{sharding/inheritance []}]}",
		"{codes code [{sharding/column [code is character(3)]}]}", "{country id []}",
		"{days day [{sharding/column [day is date]}]}", "{films id []}", "{log  [{sharding/primary_key []}]}",
		"{orders user_id []}", "{parent id [{sharding/inheritance []}]}",
		"{pay id [{sharding/unique [pay_at_mail_key]} {sharding/sequences [id]} {sharding/partitions [1]}]}",
		"{users id []}",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the tables are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, command := range []string{
		"table shard users --by id --wait", "table shard orders --by user_id --wait",
		"table shard carts --by id --wait",
		"shard weight s2 2", "move plan",
	} {
		e.paste(doctor.Cure{}, "ringside "+command+" --admin "+e.admin)
	}
	e.finds()
}

func doctorPooler(t *testing.T, pg *realpg.Server) {
	db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	runSQL(t, db.DSN, `create table users (id int primary key)`)
	pooled := realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{PoolSize: 1}).DSN()
	e := newExaminee(t, pg)
	e.set("catalog", "dsn: "+pooled)
	e.set("caches[0]", "name: c1", "addr: "+rig.Redis(t).Addr())
	e.set("shards[0]", "name: s1", "dsn: "+pooled)
	e.set("keyspaces[0]", "name: user", `pattern: "user:{id:int}"`, "table: users", "ttl: 1h")
	e.cure(e.finds("fault pooler s1"))
	e.finds()
	const inherited = `select current_setting('transaction_read_only') || current_setting('lock_timeout')`
	if got := runSQL(t, pooled, inherited); got != "off0" {
		t.Errorf("the pooler's next client inherits the settings %s", got)
	}
}

func doctorUnusable(t *testing.T, pg *realpg.Server) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // takes connections, and never answers
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	db, readOnly := pg.OwnedDatabase(t, realpg.OwnedOptions{}), pg.OwnedDatabase(t, realpg.OwnedOptions{})
	runSQL(t, db.SuperuserDSN, `create table users (id int primary key); grant select on users to public;
create publication everything for all tables; create schema ringside;
alter database `+readOnly.Name+` set default_transaction_read_only = on`)
	e := newExaminee(t, pg)
	e.set("", "invalidation: off")
	e.set("catalog", "dsn: "+db.DSN)
	e.set("caches[0]", "name: c1", "addr: "+silent.Addr().String())
	for i, dsn := range []string{
		db.DSN, db.OtherDSN, readOnly.DSN, doctorDSN(pg, "postgres", "absent"), doctorDSN(pg, "absent", db.Name),
		fmt.Sprintf("postgres://app:%s@%s/app", doctorPassword, silent.Addr()),
		fmt.Sprintf("postgres://app:%s@%s/app", doctorPassword, freeAddr(t)),
	} {
		e.set(fmt.Sprintf("shards[%d]", i), fmt.Sprintf("name: s%d", i+1), "dsn: "+dsn, "max_connections: 8")
	}
	e.set("keyspaces[0]", "name: user", `pattern: "user:{id:int}"`, "table: users", "ttl: 1h", "sharded: false")
	e.write()
	got := ringside(t, e.env, "doctor", "-c", e.path, "--json")
	e.judged(got, "fault unreachable c1", "fault rights s1", "fault duplicate s2", "fault standby s3",
		"fault database s4",
		"fault credentials s5", "fault unreachable s6,s7", "warning invalidation s1", "warning publications s1",
		"warning rights s1")
	if strings.Contains(got.String(), doctorPassword) {
		t.Errorf("the report shows the password: %v", got)
	}
}

func TestDoctorWithUnusableCacheServers(t *testing.T) {
	good, full := rig.Redis(t), rig.Redis(t)
	rig.DialRedis(t, full.Addr(), 0).Client.ConfigSet(t.Context(), "maxmemory", "1")
	rig.DialRedis(t, good.Addr(), 0).Client.Do(t.Context(), "acl", "setuser", "reader", "on", "nopass", "~app:*", "+@read",
		"+@connection")
	_, port, _ := net.SplitHostPort(good.Addr())
	replica := rig.Redis(t)
	_, nowhere, _ := net.SplitHostPort(freeAddr(t))
	rig.DialRedis(t, replica.Addr(), 0).Client.ReplicaOf(t.Context(), "127.0.0.1", nowhere)
	_, bus, _ := net.SplitHostPort(freeAddr(t))
	clustered := rig.Redis(t, "--cluster-enabled", "yes", "--cluster-port", bus)

	e := newExaminee(t, nil)
	for i, addr := range []string{good.Addr(), `"[::ffff:127.0.0.1]:` + port + `"`, full.Addr(), replica.Addr(),
		clustered.Addr(), freeAddr(t)} {
		e.set(fmt.Sprintf("caches[%d]", i), fmt.Sprintf("name: c%d", i+1), "addr: "+addr)
	}
	e.set("redis", "listen: "+full.Addr())
	e.set("", "data_dir: "+filepath.Join(e.path, "below-a-file"))
	e.finds("fault listen", "warning data_dir", "warning topology",
		"fault duplicate c2", "fault full c3", "fault replica c4", "fault unfit c5", "fault unreachable c6")

	e = newExaminee(t, nil)
	e.set("caches[0]", "name: c1", "addr: "+good.Addr(), "username: absent", "password: "+doctorPassword)
	e.finds("fault credentials c1")
	e.set("redis", "password: "+doctorPassword)
	e.set("caches[0]", "username: reader")
	e.cure(e.finds("fault acl c1"))
	e.finds()
	e.serve()
	e.awaitStatus(exitDone, "")
}

func TestDoctorWithKeysOfAnotherRing(t *testing.T) {
	t.Parallel()
	e, other := newExaminee(t, nil), newExaminee(t, nil)
	for i := range 2 {
		server := rig.Redis(t)
		client := rig.DialRedis(t, server.Addr(), 0).Client
		for n := range 20 {
			client.Set(t.Context(), fmt.Sprintf("k%d-%d", i, n), n, 0)
		}
		entry, lines := fmt.Sprintf("caches[%d]", i), []string{fmt.Sprintf("name: c%d", i+1), "addr: " + server.Addr()}
		e.set(entry, lines...)
		other.set(entry, lines...)
	}
	before := e.finds("fault strays")
	e.serve()
	e.awaitStatus(exitFailed, "adopt")
	counts := regexp.MustCompile(`\d+ keys on c\d`)
	said := func(r *doctor.Report) []string { return counts.FindAllString(fmt.Sprint(r.Findings[0].Items), -1) }
	if beside := e.finds("fault strays"); len(said(before)) != 2 || !slices.Equal(said(before), said(beside)) {
		t.Errorf("doctor has counted %q, and the sidecar %q", said(before), said(beside))
	}
	e.cure(before)
	e.finds()
	e.awaitStatus(exitDone, "")

	other.set("", "name: a2")
	other.finds() // it would join
	other.set("gossip", "cluster: another")
	other.finds("fault marker c1,c2")
}
