package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// librarySchema has the shapes that make a real schema hard to shard: a chain of lookup tables, a partitioned table
// whose foreign keys are declared on a partition, a foreign key without the shard key, sequences, triggers and views.
const librarySchema = `
create extension citext;
create type binding as enum ('paper', 'cloth');
create domain cents as int check (value >= 0);
create function touch() returns trigger language plpgsql as 'begin new.edits := old.edits + 1; return new; end';
create table countries (id serial primary key, name citext not null unique);
create table towns (id serial primary key, country int not null references countries on update cascade, name text);
create table books (id serial primary key, title text, binding binding default 'paper', edits int default 0);
create table reviews (book int references books, stars int, primary key (book, stars));
create table members (member serial primary key, town int not null references towns, name text, edits int default 0);
create table loans (id serial primary key, member int not null references members on delete cascade,
	book int not null references books on delete restrict, edits int default 0);
create table fees (id serial, year int, member int not null, loan int not null, amount cents, primary key (year, id))
	partition by range (year);
create table fees_old partition of fees for values from (minvalue) to (2020);
create table fees_new partition of fees for values from (2020) to (maxvalue);
alter table fees_new add foreign key (member) references members,
	add foreign key (loan) references loans on delete cascade;
create index on fees (loan);
create trigger touch before update on books for each row execute function touch();
create trigger touch before update on loans for each row execute function touch();
create view member_list as select m.member, m.name, t.name as town, c.name as country
	from members m join towns t on t.id = m.town join countries c on c.id = t.country;
create view fees_by_binding as select b.binding, sum(f.amount) as total
	from fees f join loans l on l.id = f.loan and l.member = f.member join books b on b.id = l.book group by 1;
create view fees_by_stars as select r.stars, sum(f.amount) as total
	from fees f join loans l on l.id = f.loan join reviews r on r.book = l.book group by 1;
grant select on member_list to other;
insert into countries (name) values ('Peru'), ('Chad');
insert into towns (country, name) select 1 + i % 2, 'town ' || i from generate_series(1, 5) i;
insert into books (title, binding) select 'book ' || i, (enum_range(null::binding))[1 + i % 2]
	from generate_series(1, 20) i;
insert into reviews select i, 1 + i % 5 from generate_series(1, 20) i;
insert into members (town, name) select 1 + i % 5, 'member ' || i from generate_series(1, 60) i;
insert into loans (member, book) select 1 + i % 60, 1 + i % 20 from generate_series(1, 300) i;
insert into fees (year, member, loan, amount) select 2015 + id % 10, member, id, id from loans`

// libraryDefinitions lists what a copy of the schema must have alike.
const libraryDefinitions = `select c.relname, c.relkind, c.relowner::regrole, c.relacl, pg_get_expr(c.relpartbound, c.oid),
	array(select pg_get_constraintdef(k.oid) || k.convalidated from pg_constraint k where k.conrelid = c.oid
		and k.contype <> 't' order by 1)
from pg_class c where c.relnamespace = 'public'::regnamespace order by 1`

// A schema goes from one database to three and back, under writes, and keeps its foreign keys and partitions.
func TestASchemaIsShardedWhole(t *testing.T) {
	t.Parallel()
	c := start(t, plan{spares: 1, schema: librarySchema, maxConnections: 12, config: "invalidation: off",
		settings: map[string]string{"max_prepared_transactions": "20"}})
	rig.Soak(t)
	// The spare server has the two new databases. Its own database has all rows, and shows what is right.
	single, admin, app := connect(t, c.direct(1, "app")), connect(t, c.direct(1, "ringside")), connect(t, c.endpoint())
	home := connect(t, c.direct(0, "ringside"))
	home.exec(`alter database app set timezone = 'Asia/Tokyo'`)
	at := func(database string) string {
		return fmt.Sprintf("postgres://ringside@127.0.0.1:%d/%s?sslmode=disable", c.shards[1].Port(), database)
	}
	add := func(path, name, database string) rig.Result {
		return rig.Command{Env: []string{"RINGSIDE_TOKEN=" + c.Token, "PATH=" + path}}.Run(t, c.First().Binary,
			"shard", "add", name, at(database), "--copy-schema", "--max-connections=12", "--wait",
			"--admin", c.First().Admin, "--timeout=1m")
	}
	path := filepath.Dir(c.postgresTool("pg_dump")) + string(os.PathListSeparator) + os.Getenv("PATH")
	admin.exec(`create database s2 owner app`)
	admin.exec(`create database s3 owner app`)
	add(t.TempDir(), "s2", "s2").Fails("needs pg_dump")
	add(path, "s2", "app").Fails("is not empty (table public.books")

	stop := libraryLend(t, c)
	c.First().MustRun("table", "reference", "countries", "towns", "books", "--wait")
	c.First().MustRun("table", "shard", "members", "loans", "fees", "--by", "member", "--wait")
	shards := []*client{home}
	for _, name := range []string{"s2", "s3"} {
		add(path, name, name).Succeeds()
		shard := connect(t, at(name))
		shard.want(home.exec(libraryDefinitions), libraryDefinitions)
		shard.want("Asia/Tokyo|20|0",
			`select current_setting('timezone'), count(*), (select count(*) from loans) from books`)
		shards = append(shards, shard)
	}
	app.exec(`insert into fees values (0, 2020, 1, 1, 0)`) // loan 1 is of member 2
	c.First().Run("override", "set", "1", "s2").Fails("public.fees (year, id)=(2020,0)")
	app.exec(`delete from fees where member = 1 and id = 0`)
	// The time of a move grows with its vnodes, so each new shard gets an eighth.
	c.First().MustRun("move", "start", "--vnodes", "0-8191", "--to", "s2")
	c.First().MustRun("move", "start", "--vnodes", "8192-16383", "--to", "s3", "--wait")
	home.await("0", `select count(*) from ringside.part where state <> 'gone'`)
	app.exec(`insert into books (title) values ('new')`)
	single.exec(`insert into books (title) values ('new')`)
	for _, shard := range shards {
		member := shard.exec(`select min(member) from members`)
		app.exec(`insert into loans (member, book) values ($1, 21)`, member)
		app.wantError("23503", `insert into loans (member, book) values ($1, 22)`, member)
	}
	app.want("3", `select count(distinct id) from loans where book = 21`)
	app.exec(`delete from loans where book = 21`)
	single.exec(stop())
	for _, shard := range shards {
		shard.want("t|0", `select count(*) > 0,
	count(*) filter (where not exists (select from loans l where l.id = f.loan)) from fees f`)
	}
	libraryCompare(app, single, "fees_by_stars")

	stop = libraryLend(t, c)
	// The catalog may not know yet that the first move has ended.
	home.await("0", `select count(*) from ringside.move_part where state in ('waiting', 'running')`)
	c.First().MustRun("move", "start", "--vnodes", "0-16383", "--to", "s1", "--wait")
	single.exec(stop())
	c.First().MustRun("move", "verify")
	libraryCompare(app, single, "")
	libraryCompare(home, single, "")
}

// libraryCompare reads each table and view. Only the one named may be refused instead.
func libraryCompare(got, want *client, mayRefuse string) {
	got.t.Helper()
	for name := range strings.FieldsSeq(
		"countries towns books reviews members loans fees member_list fees_by_binding fees_by_stars") {
		sql := "select * from " + name + " order by 1, 2"
		if _, err := got.try(sql); name != mayRefuse || sqlState(err) != "0A000" {
			got.want(want.exec(sql), sql)
		}
	}
}

// libraryLend adds loans with their fees until stop is called, which returns the acknowledged ones as SQL.
func libraryLend(t *testing.T, c *cluster) (stop func() string) {
	app, done := connect(t, c.endpoint()), make(chan struct{})
	var written strings.Builder
	lend := func(member int) error {
		loan, err := app.try(fmt.Sprintf(`begin; insert into loans (member, book) values (%d, 1) returning id`, member))
		if err != nil {
			return err
		}
		fee, err := app.try(`insert into fees (year, member, loan, amount) values (2024, $1, $2, 5) returning id`,
			member, loan)
		if err != nil {
			return err
		}
		if _, err = app.try(`commit`); err == nil {
			fmt.Fprintf(&written, `insert into loans values (%s, %d, 1);
insert into fees values (%s, 2024, %[2]d, %[1]s, 5);`, loan, member, fee)
		}
		return err
	}
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ; i++ {
			if err := lend(1 + i%60); err != nil {
				if _, lost := app.try(`rollback`); lost != nil || sqlState(err) != "40001" {
					t.Errorf("a loan: %v", err)
					return
				}
			}
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	stop = sync.OnceValue(func() string {
		close(done)
		writer.Wait()
		if written.Len() == 0 {
			t.Error("no loan was written")
		}
		return written.String()
	})
	t.Cleanup(func() { stop() })
	return stop
}
