package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
	"ringside/shard/origin"
)

// kinds, films and samples become reference tables. rentals and pets are sharded, and history is a home table.
const referenceSchema = `
create type mood as enum ('sad', 'glad');
create type pair as (m mood, ms mood[]);
create table pets (id bigint primary key);
create table kinds (id serial primary key, name text unique, n int not null default 0, at timestamptz default now());
create table films (id int primary key, kind int references kinds on update cascade on delete cascade,
	sequel int references films, place int unique, at timestamptz, number int generated always as identity,
	twice int generated always as (2 * id) stored);
create table samples (id float8 primary key, d date, i interval, b bytea, j json, r regclass, p pair, a text[], x xml,
	t text);
create table rentals (id bigint primary key, film int, kind int);
create table history (what text);
create function stamp() returns trigger language plpgsql as 'begin new.at := clock_timestamp(); return new; end';
create function tell() returns trigger language plpgsql as 'begin insert into history values (tg_op); return null; end';
create trigger stamp before insert or update on films for each row execute function stamp();
create trigger tell after insert or update or delete on films for each row execute function tell()`

var sharedReferences = shared(plan{
	shards: 3, config: "invalidation: off", schema: referenceSchema,
	sharded:   map[string]string{"rentals": "id", "pets": "id"},
	keyspaces: []string{`{ name: kind, pattern: "kind:{id:int}", table: kinds, sharded: false, value: name, ttl: 10m }`},
})

// A referenceTest has a client of the endpoint, and one of each shard. $a, $b and $c are ids on the three shards.
type referenceTest struct {
	routingTest
	copies []*client
}

func newReferenceTest(t *testing.T, c *cluster) referenceTest {
	r := referenceTest{routingTest: routingTest{cluster: c.handle(t), client: connect(t, c.endpoint())}}
	var pairs []string
	for shard, name := range []string{"$a", "$b", "$c"} {
		pairs = append(pairs, name, fmt.Sprint(c.keysOn(shard, 1, 1)[0]))
		r.copies = append(r.copies, connect(t, c.direct(shard, "app")))
	}
	r.ids = strings.NewReplacer(pairs...)
	return r
}

// allGive asks each shard directly.
func (r referenceTest) allGive(rows, sql string) {
	r.t.Helper()
	for _, direct := range r.copies {
		direct.want(rows, sql)
	}
}

// alike fails unless every copy has the home shard's rows.
func (r referenceTest) alike() {
	r.t.Helper()
	for _, table := range []string{"kinds", "films", "samples"} {
		all := "select x::text from " + table + " x order by id"
		r.allGive(r.copies[0].exec(all), all)
	}
}

func TestReferenceTablesAreWrittenOnEveryShard(t *testing.T) {
	c := sharedReferences(t)
	rig.Soak(t)
	c.First().MustRun("table", "reference", "kinds", "films", "samples", "--wait")
	connect(t, c.endpoint()).exec(`alter table rentals add foreign key (film) references films,
		add foreign key (kind) references kinds on update cascade on delete cascade`)
	run := func(name string, check func(r referenceTest)) {
		t.Run(name, func(t *testing.T) {
			r := newReferenceTest(t, c)
			r.exec("truncate films, samples, rentals, history") // of kinds it would wait for a flush
			r.allGive("0", "select count(*) from films")
			r.exec("delete from kinds; select setval('kinds_id_seq', 1, false)")
			r.exec("insert into kinds (name) values ('one'), ('two'), ('three')")
			check(r)
			r.alike()
		})
	}

	run("the count, the defaults and RETURNING are the home shard's", func(r referenceTest) {
		rig.Must(r.t, differ("a Query", dial(r.t, r.endpoint()).query("insert into kinds (name) values (random())"),
			"Complete(INSERT 0 1) Ready(I)"))
		r.want("5|new", "insert into kinds (name) values ($1) returning id, name", "new")
		r.want("1", "insert into kinds (name) values ('one') on conflict (name) do update set n = 1 returning kinds.n")
		r.exec(`merge into kinds k using (values ('two'), ('more')) v (name) on v.name = k.name
			when matched then delete when not matched then insert (name) values (v.name)`)
		r.want("5", "with changed as (update kinds set at = clock_timestamp() returning 1) select count(*) from changed")
		r.want("", "delete from kinds where false")
		r.allGive("5", "select count(*) from kinds")
	})
	run("a transaction finds its new row on another shard", func(r referenceTest) {
		r.gives("", "begin; insert into rentals values ($b, null, 1)")
		r.gives("", "insert into films (id) values (7); insert into rentals values ($c, 7)")
		r.gives("", "savepoint s; update kinds set n = 5; rollback to s; update kinds set n = n + 1")
		r.gives("1", "select k.n from rentals r join kinds k on k.id = r.kind where r.id = $b")
		r.allGive("0", "select sum(n) from kinds")
		r.exec("commit")
		r.allGive("3", "select sum(n) from kinds")
		r.exec("begin; delete from kinds; rollback")
	})
	run("only FOR UPDATE locks the copies too", func(r referenceTest) {
		const joined = "select k.id from rentals r join kinds k on k.id = r.kind "
		r.gives("", "insert into rentals values ($a, null, 1), ($b, null, 1)")
		r.gives("1", joined+"where r.id = $a for update")
		r.gives("1", joined+"where r.id = $b for update of r")
		const lock = "select id from kinds where id = 1 for update nowait"
		for rest, want := range map[string]string{
			"where r.id = $b for update": "1", "where r.id = $b for share of k": "1", "for update": "1\n1",
		} {
			r.exec("begin")
			r.want(want, r.ids.Replace(joined+rest))
			r.copies[0].wantError("55P03", lock)
			for _, direct := range r.copies[1:] {
				if strings.HasSuffix(rest, "for update") {
					direct.wantError("55P03", lock)
				} else {
					direct.want("1", lock)
				}
			}
			r.exec("rollback")
		}
	})
	run("triggers act once", func(r referenceTest) {
		r.exec("insert into films (id, kind, sequel, place) values (1, 1, 2, 1), (2, 1, null, 2), (3, 2, null, 3)")
		r.exec("update films set place = place - 1")
		r.exec("update kinds set id = id + 10")
		r.exec("delete from kinds where id = 11")
		r.allGive("3|12|2|6", "select id, kind, place, twice from films")
		r.copies[0].want("11", "select count(*) from history")
		r.copies[1].want("0", "select count(*) from history")
	})
	run("a later trigger changes rows again, and catches an error", func(r referenceTest) {
		r.exec(`create function again() returns trigger language plpgsql as $$ begin
			update kinds set n = n + 1 where id >= new.id;
			begin delete from kinds; raise exception 'undone'; exception when raise_exception then null; end;
			return null; end $$;
			create trigger again after insert on kinds for each row execute function again()`)
		r.exec("insert into kinds (name) values ('four'), ('five')")
		r.exec("drop function again cascade")
		r.allGive("0\n0\n0\n1\n2", "select n from kinds order by id")
	})
	run("foreign keys of sharded tables hold on every shard", func(r referenceTest) {
		r.exec("insert into films (id) values (1), (2), (3)")
		for i, id := range []string{"$a", "$b", "$c"} {
			r.gives("", fmt.Sprintf("insert into rentals values (%s, %d, 1)", id, i+1))
			r.wantError("23503", "delete from films where id = $1", i+1)
		}
		r.exec("begin; savepoint s")
		r.wantError("23503", "delete from films where id = 3")
		r.exec("rollback to s; update kinds set id = 9 where id = 1; commit")
		r.allGive("3|9", "select (select count(*) from films), kind from rentals")
		r.exec("delete from kinds where id = 9")
		r.allGive("0", "select count(*) from rentals")
	})
	run("the client's settings change no value", func(r referenceTest) {
		r.exec(`set datestyle = 'SQL, DMY'; set intervalstyle = sql_standard; set extra_float_digits = -10;
			set bytea_output = escape; set timezone = 'Asia/Kolkata'; set client_encoding = latin1;
			set array_nulls = off; set xmloption = document`)
		r.exec(`insert into samples values (pi(), '2020-03-04', interval '-1 day' + interval '2 hours', '\x00ff',
			'{"a":  1, "a": 2}', 'kinds', '(sad,{glad})', array[null, 'NULL'], xmlparse(content 'a<b/>'), chr(8364))`)
		r.exec("update samples set id = id / 3; insert into samples (id, t) values ('NaN', '')")
	})
	run("COPY of many chunks", func(r referenceTest) {
		rows := make([][]any, 300)
		for i := range rows {
			rows[i] = []any{i, strings.Repeat("x", 4000)}
		}
		n, err := r.CopyFrom(r.Context(), pgx.Identifier{"samples"}, []string{"id", "t"}, pgx.CopyFromRows(rows))
		rig.Must(r.t, err)
		r.allGive(fmt.Sprint(n), "select count(*) from samples having count(*) = 300")
		w := dial(r.t, r.endpoint())
		rig.Must(r.t, differ("COPY TO", w.query("copy (delete from samples where id = 1 returning id) to stdout"),
			`CopyOutResponse CopyData("1\n") CopyDone Complete(COPY 1) Ready(I)`))
	})
	run("DDL gives a new column the same values everywhere", func(r referenceTest) {
		r.exec("alter table kinds add made timestamptz default now()")
		r.alike()
		r.exec("alter table kinds add luck float8 default random(), add number serial")
		r.alike()
		r.exec("alter table kinds alter luck type numeric using random(); insert into kinds (name) values ('new')")
		r.alike()
		r.exec("alter table kinds drop made, drop luck, drop number")
	})
	run("a write that would reach one copy is refused", func(r referenceTest) {
		for _, sql := range []string{
			"do 'begin execute ''delete from '' || ''kinds''; end'",
			"do 'begin execute ''truncate samp'' || ''les''; end'",
			"/* ringside: shard=s1 */ update kinds set n = 1",
			"/* ringside: shard=s2 */ update kinds set n = 1",
			"/* ringside: shard=s2 */ truncate samples",
		} {
			r.refuses("only one copy of reference table", sql)
		}
		r.refuses("lacks its triggers", "alter table kinds disable trigger user; update kinds set n = 1")
		for _, direct := range r.copies {
			direct.wantError("0A000", "update kinds set n = 1")
			direct.wantError("0A000", "truncate samples")
		}
		if reply := r.First().Try("set", "kind:1", "other"); !strings.Contains(reply, "reference table") {
			r.t.Fatalf("SET gave %q, want a refusal", reply)
		}
		r.allGive("0|one", "select sum(n), min(name) from kinds")
	})
	run("a change that the copies cannot follow is refused", func(r referenceTest) {
		r.exec("insert into films (id, kind) values (1, 2), (2, 3)")
		r.refuses("on one shard only", "update kinds set id = id - 1")
		r.wantError("55000", "update films set number = default")
		r.copies[2].exec("alter table kinds add extra int")
		if refusal := r.wantError("55000", "update kinds set n = 1"); !strings.Contains(refusal.Message, "shard s3") {
			r.t.Fatalf("%q does not name the shard", refusal.Message)
		}
		r.copies[2].exec("alter table kinds drop extra")
	})
	run("a cached row is invalidated", func(r referenceTest) {
		r.First().Want("one", "GET", "kind:1")
		r.exec("update kinds set name = 'first' where id = 1")
		r.First().Want("first", "GET", "kind:1")
	})
	run("a role needs its rights on the table, and no others", func(r referenceTest) {
		other := connect(r.t, dsn(r.First().Postgres, "other", "app"))
		r.exec("grant insert on samples to other")
		other.wantError("42501", "insert into samples (id) values (1)")
		r.exec("grant select on samples to other")
		other.exec("insert into samples (id) values (1)")
		other.wantError("42501", "delete from samples")
		r.exec("revoke all on samples from other")
	})
	run("concurrent writers", func(r referenceTest) {
		var writers errgroup.Group
		for writer := range 4 {
			c := connect(r.t, r.endpoint())
			writers.Go(func() (err error) {
				for i := 0; i < 10 && err == nil; i++ {
					if _, err = c.try("insert into kinds (name) values ($1)", fmt.Sprint(writer, "-", i)); err == nil {
						_, err = c.try("update kinds set n = n + 1 where id = (select max(id) from kinds)")
					}
				}
				return err
			})
		}
		rig.Must(r.t, writers.Wait())
		r.allGive("43|40", "select count(*), sum(n) from kinds")
	})
	run("a writer waits for one that has committed on the home shard only", func(r referenceTest) {
		home := r.copies[0]
		home.exec("set ringside.endpoint = on; begin;" + origin.WriteReferencesSQL + "; insert into kinds values (9)")
		var shards, chunk []byte
		rig.Must(r.t, home.QueryRow(r.Context(), origin.TakeReferencesSQL, [][]byte{},
			[][]byte{}).Scan(&shards, &chunk))
		for _, direct := range r.copies[1:] {
			direct.exec("begin")
			direct.exec(origin.StageReferencesSQL, chunk)
			direct.exec(origin.ApplyReferencesSQL)
		}
		home.exec("commit")
		var second errgroup.Group
		second.Go(func() error {
			_, err := r.try("update kinds set n = 1 where id = 9")
			return err
		})
		for _, direct := range r.copies[1:] {
			direct.await("1", "select count(*) from pg_locks where locktype = 'advisory' and not granted")
			direct.exec("commit")
		}
		rig.Must(r.t, second.Wait())
		r.allGive("1", "select n from kinds where id = 9")
	})
	run("an old snapshot cannot miss a new copy", func(r referenceTest) {
		r.exec("begin isolation level repeatable read; select from kinds")
		connect(r.t, r.direct(0, "ringside")).exec("select ringside.lock_references()")
		r.wantError("40001", "update kinds set n = 1")
		r.exec("rollback")
	})
}
