package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/rig"
)

// rentals has the shapes of a schema that was not written for ringside.
const rentals = `
create type rating as enum ('G', 'PG');
create domain year as int check (value > 1900);
create function touch() returns trigger language plpgsql as 'begin new.last_update = now(); return new; end';
create sequence customer_ids;
create table customer (id int primary key default nextval('customer_ids'), name text, last_update timestamptz);
create trigger touched before update on customer for each row execute function touch();
create table film (id serial primary key, name text, rating rating, made year, features text[], words tsvector);
create index on film using gist (words);
create table "Rental" (id int, shop text, film int references film, name text, primary key (shop, id));
create table payment (id int, customer int not null references customer, day date, primary key (day, id))
	partition by range (day);
create table payment_1 partition of payment for values from ('2020-01-01') to ('2021-01-01');
create table payment_2 partition of payment default;
create view customer_list as select id, name from customer;
create materialized view film_count as select count(*) from film;
create publication reports for table film;
insert into customer (name) values ('Ada'), ('Grace');
insert into film (name) values ('Metropolis');
insert into "Rental" values (1, 'north', 1, 'weekend');
insert into payment values (1, 1, '2020-05-01'), (2, 2, '2022-05-01');
select lo_from_bytea(0, 'a poster')`

// uninstall runs the command with the sidecar's file and this input.
func (s *sidecar) uninstall(input string, args ...string) rig.Result {
	return rig.Command{Input: input}.Run(s.c.t, append([]string{s.Binary, "uninstall", "-c", s.ConfigFile}, args...)...)
}

// dumpKey is the line by which pg_dump makes each dump differ.
var dumpKey = regexp.MustCompile(`(?m)^\\(un)?restrict .*$`)

// whole is the database as pg_dump shows it, and its replication slots.
func (d *database) whole() string {
	d.c.t.Helper()
	program := d.c.server.Program(d.c.t, "pg_dump")
	out := rig.Command{}.Run(d.c.t, program, "--create", d.SuperuserDSN).Succeeds().Stdout
	return dumpKey.ReplaceAllString(out, "") +
		d.query(`select array(select slot_name from pg_replication_slots where database = current_database())::text`)
}

// keysOf lists the keys of database 0 with their values and expiries.
func (c *cluster) keysOf(addr string) string {
	c.t.Helper()
	client := rig.DialRedis(c.t, addr, 0).Client
	names, err := client.Keys(c.t.Context(), "*").Result()
	rig.Must(c.t, err)
	var b strings.Builder
	for _, name := range slices.Sorted(slices.Values(names)) {
		value, expiry := client.Dump(c.t.Context(), name), client.PExpireTime(c.t.Context(), name)
		fmt.Fprintf(&b, "%s %q %v\n", name, value.Val(), expiry.Val())
	}
	return b.String()
}

func (c *cluster) same(what, got, want string) {
	c.t.Helper()
	if got == want {
		return
	}
	a, b := strings.Split(got+"\n(end)", "\n"), strings.Split(want+"\n(end)", "\n")
	i := 0
	for a[i] == b[i] {
		i++
	}
	c.t.Fatalf("%s differs in line %d:\n got %q\nwant %q", what, i+1, a[i], b[i])
}

// Guards P9: afterwards the database and the cache server are as they were.
func TestUninstallLeavesNoTrace(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: rentals, keyspaces: []string{
		keyspace("customer", "customer:{id:int}", "customer", "value: name"),
		keyspace("film", "film:{id:int}", "film", "value: name", "sharded: false"),
		keyspace("rental", "rental:{shop}:{id:int}", "Rental", "value: name", "shard_by: shop"),
	}})
	d, a1 := c.databases[0], c.first()
	d.exec("grant select on all tables in schema public to " + d.Other)
	addr := c.Plan.Caches[0].Addr
	direct := rig.DialRedis(t, addr, 0).Client
	rig.Must(t, direct.Eval(t.Context(), `redis.call('MSET', 'plain', 1, 'rs:session', 2, 'rs:founding:year', 3)
redis.call('SET', 'rs:driver:7', 'Ayrton', 'EX', 9000) return redis.call('SADD', 'rs:copied:files', 'a')`, nil).Err())
	dump, keys := d.whole(), c.keysOf(addr)

	a1.MustStart()
	c.awaitFollowing()
	a1.MustRun("table", "shard", "customer", "--by", "id", "--wait")
	a1.MustRun("table", "shard", "payment", "--by", "customer", "--wait")
	a1.MustRun("shard", "attach", "Rental")
	rig.Eventually(t, func() error { return a1.cached("film:1") })

	rig.Must(t, a1.Signal(syscall.SIGSTOP))
	a1.uninstall("", "--yes").Fails("sidecars are running", "cache server c1", "as process")
	rig.Must(t, a1.Kill())
	installed := d.whole()
	a1.uninstall("yes\n", "--dry-run").Succeeds("the publication ringside", "the replication slot ringside_s1_",
		"the trigger ringside_guard on public.payment",
		`the column ringside_vnode of public."Rental"`, "1 large object", "the file topology", "4 keys of yours")
	a1.uninstall("").Fails("the answer was not yes")
	a1.uninstall("y\nyes\n").Fails("the answer was not yes")
	c.same("the database", d.whole(), installed)

	a1.uninstall("yes\n").Succeeds("ringside is uninstalled", "all rows are on shard s1", "5 in database 0")
	c.same("the database", d.whole(), dump)
	c.same("the cache server", c.keysOf(addr), keys)
	if left, err := os.ReadDir(filepath.Join(c.Dir, a1.Name)); err != nil || len(left) > 0 {
		t.Errorf("data_dir holds %v, %v", left, err)
	}
	a1.uninstall("").Succeeds("there is nothing to remove")

	d.exec("update film set name = 'Nosferatu'")
	a1.MustStart()
	c.awaitFollowing()
	a1.Want("Nosferatu", "GET", "film:1")
	a1.Want("1", "GET", "plain")
}

// The servers are those of the topology, whatever the file lists.
func TestUninstallOfAClusterThatHasGrown(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, spares: 1})
	a1, s1, s2, c2 := c.first(), c.databases[0], c.databases[1], rig.Redis(t)
	blank := s2.whole()
	s1.exec("insert into users select n, 'u' || n from generate_series(1, 50) n")
	a1.MustRun("cache", "add", "c2", c2.Addr(), "--wait")
	a1.MustRun("shard", "add", "s2", s2.DSN, "--max-connections", "16", "--wait")
	a1.MustRun("table", "shard", "users", "--by", "id", "--wait")
	a1.MustRun("move", "start", "--wait")
	a1.Run("balancer", "status").Succeeds("the balancer is off", "\ns2 ")
	a1.Run("balancer", "on").Succeeds("the balancer is on") // which adds a table to the catalog
	for _, key := range numbered("plain", 40) {
		a1.Want("OK", "SET", key, "v")
	}
	a1.MustStop()
	a1.uninstall("", "--yes").Fails("rows lie on several shards, ", "`ringside shard weight NAME 0` for s2",
		"the plain keys are spread over 2 servers")

	a1.MustStart()
	a1.Run("balancer", "status", "--json").Succeeds(`"on":true`)
	a1.Run("balancer", "off").Succeeds("the balancer is off")
	a1.MustRun("shard", "weight", "s2", "0")
	a1.MustRun("move", "start", "--wait")
	a1.MustStop()
	a1.uninstall("", "--yes").Succeeds("done: shard s2", "done: cache server c2", "all rows are on shard s1")
	c.same("shard s2", s2.whole(), blank)
	c.same("the catalog's schema", s1.query("select (to_regnamespace('ringside') is null)::text"), "true")
	keys := c.keysOf(c.Plan.Caches[0].Addr) + c.keysOf(c2.Addr())
	if rows := s1.query("select count(*)::text from users"); rows != "50" || strings.Count(keys, "\n") != 40 {
		t.Errorf("%s rows, and the keys:\n%s", rows, keys)
	}
}
