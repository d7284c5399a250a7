package guest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// shop has a cycle of foreign keys, a trigger, generated and identity columns, and values whose text depends on
// settings. customers and sales are to be sharded, and sales has partitions.
const shop = `
create table cities (id int generated always as identity primary key, name text not null unique,
	letters int generated always as (length(name)) stored, area float8, founded timestamptz, flag bytea, visits int);
create table stores (id int primary key, city int not null references cities, manager int not null,
	touched timestamptz not null default clock_timestamp());
create table staff (id int primary key, store int not null references stores deferrable initially deferred);
alter table stores add foreign key (manager) references staff deferrable initially deferred;
create function touch() returns trigger language plpgsql as
	$$ begin new.touched = clock_timestamp(); return new; end $$;
create trigger touch before insert or update on stores for each row execute function touch();
create table customers (customer int primary key, store int not null references stores);
create table sales (customer int not null references customers, id int, seller int references staff,
	primary key (customer, id)) partition by range (id);
create table early_sales partition of sales for values from (0) to (2);
create table late_sales partition of sales default;
create table log (line text)`

const shopRows = `
insert into cities (name, area, founded, flag, visits)
	select E'city\t' || i, 1 / i::float8, now() - i * interval '1 day', '\x00ff', 0 from generate_series(1, 500) i;
insert into stores select i, i, i from generate_series(1, 5) i;
insert into staff select i, i from generate_series(1, 5) i;
insert into customers select i, 1 + i % 5 from generate_series(1, 200) i;
insert into sales select c, i, 1 + i from generate_series(1, 200) c, generate_series(1, 3) i`

// asMover gets past the triggers of reference tables.
const asMover = `set local ringside.mover = on; `

// contents is the text of all rows of the shop's reference tables.
func (d *database) contents() string {
	d.c.t.Helper()
	return d.query(`select concat((select string_agg(t::text, '' order by id) from cities t),
		(select string_agg(t::text, '' order by id) from stores t), (select string_agg(t::text, '' order by id) from staff t))`)
}

func (c *cluster) wantCopies(on ...*database) {
	c.t.Helper()
	for _, d := range on {
		if got, want := d.contents(), c.databases[0].contents(); got != want {
			c.t.Fatalf("%s has %d bytes of rows that differ from the %d of s1", d.shard, len(got), len(want))
		}
	}
}

func (c *cluster) wantListed(shards string) {
	c.t.Helper()
	const sql = `select coalesce(string_agg(distinct shard, ' '), '') from ringside.reference_copy`
	if got := c.databases[0].query(sql); got != shards {
		c.t.Fatalf("writes go to %q, want %q", got, shards)
	}
}

// countVisits changes a row of cities again and again, on the home shard and on the shards that it lists. As in a
// two-phase commit, those commit later than the home shard.
func (c *cluster) countVisits() (stop func()) {
	const update = asMover + `update cities set visits = visits + 1 where id = 1`
	ctx, conns := context.WithoutCancel(c.t.Context()), map[string]*pgx.Conn{}
	for _, d := range c.databases {
		conns[d.shard] = rig.Connect(c.t, d.DSN)
	}
	return rig.Background(c.t, 5*time.Millisecond, func() {
		var listed []string
		_, err := conns["s1"].Exec(ctx, `begin`)
		errs := []error{err, conns["s1"].QueryRow(ctx,
			`select array(select shard from ringside.write_references() where tbl = 'cities'::regclass)`).Scan(&listed)}
		exec := func(shard, sql string) {
			_, err := conns[shard].Exec(ctx, sql)
			errs = append(errs, err)
		}
		exec("s1", update)
		for _, shard := range listed {
			exec(shard, `begin; `+update)
		}
		exec("s1", `commit`)
		for _, shard := range listed {
			exec(shard, `select pg_sleep(0.02); commit`)
		}
		if err := errors.Join(errs...); err != nil {
			c.t.Error(err)
		}
	})
}

// Guards R1 to R3 and T7, on a schema's way from one database to three and back.
func TestReferenceTables(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{shards: 1, spares: 2, ownServer: true, schema: shop,
		keyspaces: []string{keyspace("city", "city:{id:int}", "cities", "sharded: false")}})
	a, home, second, third := c.first(), c.databases[0], c.databases[1], c.databases[2]
	home.exec(shopRows)
	a.MustStart()
	const all = "table reference cities stores staff"

	t.Log("what cannot be copied is refused")
	a.MustRun("shard", "add", "s2", second.DSN, "--wait")
	a.wantFailure("table reference cities log", "log has no primary key")
	a.wantFailure("table reference cities nothing", "no table nothing")
	a.wantFailure(all, "shard s2", "session_replication_role")
	for _, d := range c.databases {
		d.hold("grant set on parameter session_replication_role to " + d.Owner + "; commit")()
	}
	a.wantFailure("table reference staff", "make these reference tables too: public.stores public.cities")
	second.exec("alter table cities rename to towns")
	a.wantFailure(all, "shard s2", "no table public.cities")
	second.exec("alter table towns rename to cities; alter table cities add mayor text")
	a.wantFailure(all, "other columns on shard s2", "mayor")
	second.exec("alter table cities drop mayor; insert into cities (name) values ('mine')")
	a.wantFailure(all, "shard s2 has rows of table public.cities", "1 with other values, key (1)")
	second.exec("delete from cities")
	if out := a.MustRun(strings.Fields(all + " --dry-run")...); !strings.Contains(out, "max_prepared_transactions is 0") {
		t.Errorf("no warning in:\n%s", out)
	}
	a.wantTable("public.cities", "home", "ready")
	home.exec("update cities set visits = 0")

	t.Log("a copy that a shard rejects is cancelled, and leaves nothing behind")
	for d, most := range map[*database]string{home: "5", second: "2"} { // the tables' definitions stay equal
		d.exec("create function most() returns int return " + most + "; alter table staff add constraint few check (id <= most())")
	}
	a.wantFailure(all+" --wait", "cancelled", `constraint "few"`)
	a.wantTable("public.cities", "home", "ready")
	second.exec("drop function most cascade; delete from stores")
	home.exec("drop function most cascade; update cities set visits = 0")
	if got := second.contents(); got != "" {
		t.Fatalf("s2 has %d bytes of rows", len(got))
	}

	t.Log("the sidecar is killed in the copy, and between its commit and its listing")
	writer := home.hold("update cities set visits = 1 where id = 2")
	a.MustRun(strings.Fields(all)...)
	a.awaitTable("public.cities", "copying", "shard s1: it waits for process")
	const listing = `insert into ringside.reference_copy values ('staff', 's2')`
	committing, beingListed := second.hold(listing), home.hold(listing)
	writer()
	for _, stage := range []struct {
		at      *database
		release func()
	}{{second, committing}, {home, beingListed}} {
		rig.Eventually(t, func() error {
			if stage.at.query(`select count(*)::text from pg_stat_activity where datname = current_database()
				and wait_event = 'transactionid' and query like 'insert into ringside.reference_copy%'`) == "0" {
				return fmt.Errorf("no copier waits on %s", stage.at.shard)
			}
			return nil
		})
		rig.Must(t, a.Kill())
		stage.release()
		c.wantListed("")
		a.MustStart()
	}
	a.awaitTable("public.cities", "ready", "")
	a.wantTable("public.staff", "reference", "ready")
	c.wantCopies(second)
	for _, d := range []*database{home, second} {
		if err := d.try("delete from cities where id = 400"); err == nil || !strings.Contains(err.Error(), "reference") {
			t.Errorf("a direct write gives %v", err)
		}
	}

	t.Log("a keyspace reads the home shard, and cannot write")
	a.Want("0", "HGET", "city:3", "visits")
	if got := a.Try("HSET", "city:3", "visits", 1); !strings.HasPrefix(got, "-BADROW") || !strings.Contains(got, "SQL") {
		t.Errorf("HSET gives %s", got)
	}
	c.awaitFollowing()
	rig.Eventually(t, func() error { return a.cached("city:3") })
	for _, d := range []*database{home, second} {
		d.exec(asMover + "update cities set visits = 7 where id = 3")
	}
	a.AwaitReply("7", "HGET", "city:3", "visits")

	t.Log("under writes, a new shard gets its copies before any row, and verify gives no false alarm")
	a.wantFailure("table shard customers sales --by id", "customers has no column id")
	a.wantFailure("table shard sales cities --by id", "is a reference table")
	stop := c.countVisits()
	third.exec("alter table staff rename to crew")
	a.wantFailure("shard add s3 "+third.DSN, "table public.staff is on shard s1, not on shard s3")
	third.exec("alter table crew rename to staff; insert into cities (name) values ('mine')")
	a.MustRun("shard", "add", "s3", third.DSN, "--wait")
	a.awaitTable("public.cities", "incomplete", "shard s3 has rows of table public.cities")
	a.awaitProblem("cannot get its copies of reference tables", "shard s3 has rows of table public.cities")
	a.wantFailure("move start --vnodes 0-9 --to s3", "shard s3 needs the reference tables first")
	copying := third.hold("lock table cities in row exclusive mode")
	third.exec("delete from cities")
	a.MustRun("move", "start", "--vnodes", "0-9", "--to", "s3")
	rig.Eventually(t, func() error {
		if out := a.MustRun("move", "status"); !strings.Contains(out, "shard s3 has no copy of reference table") {
			return fmt.Errorf("the move does not wait:\n%s", out)
		}
		return nil
	})
	copying()
	a.awaitTable("public.cities", "ready", "")
	c.awaitMove("done")
	a.MustRun("move", "start", "--vnodes", "0-9", "--to", "s1", "--wait")
	a.MustRun("table", "shard", "customers", "sales", "--by", "customer", "--wait")
	a.MustRun("move", "start", "--vnodes", "0-4095", "--to", "s2", "--wait")
	for range 3 {
		a.MustRun("move", "verify")
	}
	if got := c.rowCounts("sales"); got[0]+got[1] != 600 || got[1] == 0 {
		t.Fatalf("the shards have %v sales", got)
	}

	t.Log("verify names what differs, and a repair under writes mends it")
	second.exec(asMover + `delete from cities where id = 100; update cities set area = 2 where id = 4;
		insert into cities overriding system value values (900, 'stray'); insert into staff values (9, 1);
		update sales set seller = 9 where id = 1`)
	a.wantFailure("move verify", "shard s2: rows of reference table public.cities differ",
		"1 missing, key (100); 1 extra, key (900); 1 with other values, key (4)", "public.staff")
	a.wantFailure(all+" --wait", "cancelled", "sales_seller_fkey")
	a.wantTable("public.staff", "reference", "incomplete")
	second.exec("update sales set seller = 2 where id = 1")
	a.MustRun(strings.Fields(all + " --wait")...)
	stop()
	c.wantCopies(second, third)
	a.MustRun("move", "verify")

	t.Log("a removed shard gets no writes, and is copied again when it returns")
	a.MustRun("shard", "weight", "s3", "0")
	a.MustRun("shard", "remove", "s3")
	c.wantListed("s2")
	for _, d := range []*database{home, second} {
		d.exec(asMover + "delete from cities where id > 450")
	}
	third.exec(asMover + "delete from cities where id = 7")
	third.exec("alter table cities add constraint fixed check (id <> 7)")
	a.MustRun("shard", "add", "s3", third.DSN, "--wait")
	a.awaitTable("public.cities", "incomplete", "other check constraints on shard s3")
	third.exec("alter table cities drop constraint fixed")
	a.MustRun(strings.Fields(all + " --wait")...)
	c.wantListed("s2 s3")
	c.wantCopies(third)

	t.Log("back to home tables")
	a.wantFailure("table detach cities", "reference table public.stores needs table public.cities")
	a.wantFailure("table detach cities stores staff", "the sharded table public.customers needs table public.stores")
	a.MustRun("move", "start", "--vnodes", "0-4095", "--to", "s1", "--wait")
	c.exec("create table flags (id int primary key)")
	a.MustRun("table", "reference", "flags", "--wait")
	c.exec("drop table flags")
	a.MustRun("table", "detach", "cities", "stores", "staff", "flags", "--wait")
	c.wantListed("")
	a.Want("1", "HINCRBY", "city:9", "visits", 1)
	if got := c.rowCounts("cities"); !slices.Equal(got, []int{450, 0, 0}) {
		t.Errorf("the shards have %v cities", got)
	}
	for _, d := range c.databases {
		const triggers = `select string_agg(tgname || tgenabled::text, ' ') from pg_trigger
			where tgrelid = 'stores'::regclass and not tgisinternal`
		if got := d.query(triggers); got != "touchO" {
			t.Errorf("%s has the triggers %s", d.shard, got)
		}
	}
}
