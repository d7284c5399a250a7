package sql

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// people, topics, replies and events are sharded, kinds is a reference table, and tags, journal and audited are home
// tables.
const stagedSchema = `
create type tone as enum ('low', 'high');
create table people (id int primary key, name text collate "en-x-icu", boss int, n int not null default 0, tone tone default 'low');
create table topics (id int primary key, owner int not null, root int, tag int, title varchar(12), n int, extra json);
create table replies (topic int references topics, owner int, id serial, body text, primary key (topic, id));
create table events (person int, n int, marks int[], primary key (person, n));
create table kinds (id int primary key, name text, uses int);
create table tags (id serial primary key, name text, uses int);
create table journal (person int, note text, at date);
create table audited (id int primary key);
create function audit() returns trigger language plpgsql as 'begin return null; end';
create trigger audit after insert on audited for each row execute function audit();
create function tag_count() returns int8 stable language sql as 'select count(*) from tags';
create view bosses as select boss, count(*) as n from people group by boss;
create view juniors as select name as who, id as person, n + 1 as next, n from people where boss > 1;
create view toned as select id, name, tone from people;
create view remarks as select * from replies;
create view ranked as select id, n, 3 as three from people;
create function other_tone(text) returns tone language sql as $$select 'high'::tone$$;
create cast (text as tone) with function other_tone;
create domain score as int;
create function rate(int) returns int immutable language sql as 'select 1';
create function rate(score) returns int immutable language sql as 'select 2';
create operator @ (rightarg = score, function = rate);
create view seniors as select id, boss from people where boss is null with check option`

const stagedRows = `
insert into people select i, chr(65 + i + 32 * (i % 2)), nullif(i / 4, 0), i, (array['low', 'high']::tone[])[i % 3]
	from generate_series(1, 16) i;
insert into topics select i, 1 + i % 7, 1 + i / 5 * 5, nullif(i % 4, 0), 't' || i, i % 6, '{}' from generate_series(1, 24) i;
insert into replies (topic, owner, id, body) select 1 + i % 8, 1 + i % 5, i, 'r' || i from generate_series(1, 20) i;
insert into events select 1 + i % 9, i from generate_series(1, 18) i;
insert into kinds values (1, 'k1', 0), (2, 'k2', 0), (3, 'k3', 0);
insert into tags (name, uses) values ('a', 0), ('b', 0), ('c', 0);
insert into journal values (1, 'x'), (1, 'x'), (2, 'y')`

const stagedContents = `select t from (select p::text from people p union all select t::text from topics t
union all select r::text from replies r union all select e::text from events e union all select k::text from kinds k
union all select t::text from tags t union all select j::text from journal j) a (t) order by t collate "C"`

// stagedStatements need rows of other shard keys, or both sharded and other tables. None may be refused.
var stagedStatements = []string{
	// Subqueries and joins in writes of sharded tables.
	`delete from events where (person, n) in (select person, n from events order by n desc limit 5) returning *`,
	`with batch as (select id from people order by name limit 3) update people p set n = n + 1 from batch b
		where p.id = b.id returning p.name`,
	`update people set n = n + 1 where id = (select id from people order by name desc limit 1 for update skip locked)
		returning id`,
	`with job as (select id from people where n > 3 order by id limit 2 for update skip locked)
		update people set n = 0 from job where people.id = job.id returning people.*`,
	`delete from events where n not in (select n from events order by n desc limit 4)`,
	`update people set n = n + (select count(*) from topics where tag = 2) where id in (1, 2, 3) returning n`,
	`update people p set n = (select count(*) from topics t where t.owner = p.id) where p.id = 3 returning n`,
	`update people p set n = coalesce((select max(n) from topics t where t.owner = p.id), -1) + n`,
	`update people p set (name, tone) = (select name, tone from people b where b.id = p.boss) where boss > 1`,
	`update people p set name = b.name || p.name from people b where b.id = p.boss and b.name > 'C' returning b.id, p.*`,
	`update topics t set title = g.name from tags g where g.id = t.tag and g.name <> 'b' returning t.id, g.*`,
	`update topics set n = n + 1 where root in (select root from topics where id = 7) returning id, n`,
	`update topics set n = 9 where n > (select avg(n) from topics) or owner in (select id from people where tone = 'low')`,
	`update topics t set n = 0 where not exists (select from people p where p.boss = t.owner) returning t.id,
		(select name from people p where p.id = t.owner)`,
	`update people set n = nextval('tags_id_seq') - 100 where id = 5 returning n`,
	`update people set n = case when id < 0 then (select id from topics) else 7 end where id < 4`,
	`update people set n = (select id from topics) where id < 4`,
	`update people p set boss = case when n <> 4 then (exists (select from topics where n = 10 / (p.n - 4)))::int end`,
	`insert into people (id, tone) select id + 100, tone from people`,
	`delete from replies r using people p where p.id = r.owner and p.tone = 'high' returning r.id, p.name, p.tone`,
	`with recursive below (id) as (select 1 union select p.id from people p join below b on p.boss = b.id)
		delete from events where person in (select id from below where id > 4)`,
	`insert into people (id, n) values (20, (select max(id) from topics)), (21, (select count(*) from tags)) returning *`,
	`insert into replies (topic, body) values (3, (select name from people where id = 9)) returning id, body`,
	`insert into people values (1), (2), (30) on conflict (id) do update set n = (select count(*) from topics) returning n`,
	`with v as (select 40 as id) insert into people (id) values ((select id from v)), (41), (42), (43)`,
	`insert into events (person, n, marks[1], marks[2]) select 1, 90, 7, 8`,
	`merge into people p using (select owner, count(*) as n from topics group by owner) t on p.id = t.owner
		when matched then update set n = t.n`,
	`merge into people p using tags g on p.id = g.id when matched and g.name = 'a' then delete
		when matched then update set name = g.name`,

	`insert into people values (1, 'x'), (2, 'y'), (3, 'z') on conflict (id) do update
		set (name, id) = (select p.name || excluded.name, p.id from people p where p.id = excluded.id) returning *`,
	`update events e set (n, person) = (select n + 50, person + 1 from people p where p.id = e.person) where n < 4`,
	`insert into people (id) values (generate_series(70, 79))`,

	// Writes of views.
	`update juniors set who = 'j', n = next where n > 9 returning *`,
	`delete from juniors j using tags g where g.id + 10 = j.person returning j.who, g.name`,
	`insert into juniors values ('x', 8), ('y', 80) on conflict (person) do update set who = excluded.who returning *`,
	`delete from seniors where id > 1`,
	`update ranked set n = (select count(*) from (select distinct on (three) x, x, x from generate_series(1, 5) x) y)`,
	`update toned set tone = default where id < 5 returning *`,
	`update toned set (name, tone) = ('t', default) returning *`,
	`insert into toned values (3, 'x', default), (90, 'y', default) on conflict (id) do update set tone = default returning *`,
	`update remarks set body = default where topic > 2 returning topic, body`,

	// Writes of home and reference tables that read sharded ones.
	`update tags set uses = (select count(*) from topics where tag = 2) where id = 2 returning *`,
	`update tags g set uses = (select count(*) from topics t where t.tag = g.id)`,
	`update tags g set uses = t.n from topics t where t.id = g.id and g.name = 'b' returning t.title, g.uses`,
	`delete from journal where person in (select id from people where name = 'b') returning *`,
	`insert into journal select id, name, '2024-02-29' from people where n > 9 order by name returning *`,
	`insert into tags (name, uses) values ('d', (select count(*) from topics)), ('e', default) returning *`,
	`insert into tags select owner, 'o', count(*) from topics group by owner on conflict (id) do update
		set uses = excluded.uses + (select min(id) from people)`,
	`merge into tags g using bosses b on g.id = b.boss when matched then update set uses = b.n
		when not matched then insert (name, uses) values ('new', 1)`,
	`update kinds k set uses = (select count(*) from topics where tag = k.id) returning *`,
	`insert into kinds select id + 10, name, '4' from people where id < 4 returning *`,
	`delete from kinds where id in (select tag from topics where id = 3)`,

	// WITH queries that write.
	`with gone as (delete from events where n > 9 returning *) select count(*), sum(n) from gone`,
	`with gone as (delete from events where n > 9 returning person, n) insert into journal select person, n from gone`,
	`with u as (update people set n = 0 where id > 8 returning name, tone) select * from u order by name limit 3`,
	`with u as (update people set n = -1 returning id) select sum(n) from people`,
	`with u as (update people set n = -1 where id < 5 returning id, n) select u.n, p.n from u join people p using (id)`,
	`with t as (insert into topics (id, owner) values (50, 1), (51, 2) returning id)
		insert into replies (topic, body) select id, 'first' from t order by id returning *`,
	`with r as (insert into replies (topic, owner) values (2, 3) returning *)
		select r.id, p.name from r join people p on p.id = r.owner`,
	`with new as (insert into people (id) values (3), (33) on conflict do nothing returning id)
		select id from new union all select id from people where id in (3, 33)`,
	`with u as (update people set n = 1 where id = 77 returning id)
		insert into people (id, n) select 77, 1 where not exists (select from u)`,
	`with a as (update people set n = n - 1 where id = 1), b as (update people set n = n + 1 where id = 2) select 1`,
	`with r as (delete from replies where topic < 5) delete from topics where id < 5`,
	`with e as (delete from events where n = 4 returning person) update people set n = 0 where id in (table e)`,
	`with i as (insert into people (id, n) values (60, 1)) update people set n = n + 1 where n < 3 returning id`,
	`with moved as (delete from events where n < 5 returning *) insert into events select person + 1, n from moved`,
	`with k as (update kinds set uses = 1 where id = 1 returning name), g as (update tags set uses = 1 returning name)
		select name from k union all select name from g union all select name from people where id = 2`,
	`with recursive b as (insert into events select person, n + 100 from a returning n),
		a as (update events set marks = '{1}' where n < 3 returning person, n) select * from b`,
	`with u as (update people set n = 1 / (id - 9) returning 1) select count(*) from u`,

	// Locking reads.
	`select id from topics where root in (select root from topics where id in (7)) order by id for update`,
	`select t.id, k.name from topics t join kinds k on k.id = t.tag where t.id = 6 for update`,
	`select t.id, p.name from topics t join people p on p.id = t.owner order by p.name, t.id limit 4 for update`,
	`select t.id from topics t join tags g on g.id = t.tag where g.name = 'b' order by 1 desc limit 2
		for update of t skip locked`,
	`select g.id from tags g where id in (select tag from topics where n = 1) for share`,
	`select count(*) from (select id from people where n > 4 for update) locked`,

	// Joins that look up few rows.
	`select t.id, p.name from topics t join people p on p.id = t.owner where t.id = 9`,
	`select t.id, p.name, b.name from topics t left join people p on p.id = t.owner left join people b on b.id = p.boss
		where t.id in (4, 5, 99)`,
	`select g.name, (select count(*) from topics where tag = g.id) from tags g where g.name = 'c'`,
	`select count(*) from topics t join people p on p.id = t.owner where t.id = 99`,
	`with days as (select d from generate_series(0, 3) d) select d, count(id) from days left join topics on n = d group by 1`,
}

// createdTables each make a table named made.
var createdTables = []string{
	`create table made as select t.title, p.name, p.tone, 1.50 as rate from topics t join people p on p.id = t.owner`,
	`create temporary table made (a, b) as select owner, count(*) from topics where n > 1 group by owner`,
	`select id, title, extra::text into made from topics where id > 20`,
	`create table made as select * from people with no data`,
	`create table made as with gone as (delete from events returning *) select * from gone where n < 4`,
}

const madeContents = `select m::text from made m union all select concat_ws(' ', attname, format_type(atttypid, atttypmod),
attcollation::regcollation) from pg_attribute where attrelid = 'made'::regclass and attnum > 0 order by 1`

// refusedStages have a part of the reason. One server would give another result than stages.
var refusedStages = [][2]string{
	{`with a as (update people set n = 1 where id < 3) update people set n = 2 where id > 1`, "same row"},
	{`with t as (delete from topics where id = 1) delete from replies where topic < 3`, "foreign keys"},
	{`with a as (insert into audited values (1)) delete from events`, "AFTER trigger"},
	{`with g as (insert into tags (name) values ('x')) select tag_count(), count(*) from people`, "STABLE"},
	{`with a as (update people set n = 1) insert into people values (1) on conflict (id) do update set n = 2`, "DO UPDATE"},
	{`update people p set boss = 2 returning (select name from people b where b.id = p.boss)`, "new values"},
	{`select t.id from topics t join people p on p.id = t.owner offset 1 for update`, "OFFSET"},
	{`with a as (delete from events) insert into events values (2, 1) on conflict do nothing`, "is not read"},
	{`update people p set n = rate(b.n) from people b where b.id = p.boss`, "domain"},
	{`update people p set n = @ b.n from people b where b.id = p.boss`, "domain"},
	{`select @ b.n from people p join people b on b.id = p.boss`, "domain"},
	{`select pg_typeof(b.n) from people p join people b on b.id = p.boss`, "domain"},
	{`select rate(b.n) from people p join people b on b.id = p.boss`, "domain"},
	{`with i as (insert into events values (2, 1) on conflict do nothing) delete from events where n = 1`, "is not read"},
	{`update people p set n = (coalesce((select title from topics where id = p.n), 'a' collate "C") < name)::int`, "COLLATE"},
	{`select p.id from people p join topics t on t.owner = p.id order by 1 limit 3 for update of p skip locked`, "repeat"},
	{`update seniors set boss = 1`, "CHECK OPTION"},
	{`insert into people values (1), (2), (3) on conflict (id) do update set id = people.id + 100`, "changes the shard key"},
	{`create materialized view made as select * from people`, "stores rows"},
}

// Promise P10, for statements that run in stages.
func TestStatementsInStages(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, schema: stagedSchema, config: "invalidation: off",
		sharded: map[string]string{"people": "id", "topics": "id", "replies": "topic", "events": "person"},
	})
	c.First().MustRun("table", "reference", "kinds", "--wait")
	const resetIDs = "select setval('tags_id_seq', 100), setval('replies_id_seq', 100)"
	single := formTrial{client: createSingleServer(c, "single"), before: resetIDs}
	port := formTrial{client: connect(c, c.endpoint()), before: resetIDs}
	single.exec(stagedSchema + ";" + stagedRows)
	port.exec(stagedRows)

	compare := func(t *testing.T, statements []string, after string) {
		single.after, port.after = after, after
		for _, sql := range statements {
			s := sample{sql: sql}
			want := single.run(s, delivery{})
			for _, d := range rig.Size([]delivery{{}, unnamedAndNamed[1]}, append([]delivery{{}}, unnamedAndNamed...)) {
				if d.extended {
					s = sample{sql: sql}.withParameters(single.client)
				}
				if got := port.run(s, d); got.verdict != want.verdict || got.rows != want.rows {
					t.Errorf("%s\n%s", s.sql, describeDifference(got, want))
					break
				}
			}
		}
	}
	t.Run("the answers and rows of one server", func(t *testing.T) { compare(t, stagedStatements, stagedContents) })
	t.Run("the tables of one server", func(t *testing.T) { compare(t, createdTables, madeContents) })
	t.Run("a migration uses the tables as it has made them", func(t *testing.T) {
		defer func() { single.earlier, port.earlier = "", "" }()
		const migration = `; alter table topics add rank int default 2; create table made (id serial, a int, b int)`
		single.earlier, port.earlier = migration, migration
		compare(t, []string{
			`insert into made (a, b) select id, rank from topics order by id`,
			`insert into made (a) values (1), (2) returning id`,
			`update topics set rank = 3 where id not in (select a from made)`,
		}, madeContents)
		const altered = `; alter table events drop marks; alter table events add x int default 5, add marks int;
			alter table tags add n int default 3; create table made (like events)`
		single.earlier, port.earlier = altered, altered
		compare(t, []string{
			`with gone as (delete from events returning *) insert into made select * from gone`,
			`insert into made select * from events`,
			`update events set person = person + 1 returning *`,
			`update people set boss = 1 where exists (select from tags where n = 3) returning id`,
			`select * from events join tags on tags.id = person`,
			`create table made as select * from events`,
		}, madeContents)
		port.after = ""
		for earlier, sql := range map[string]string{
			`; create view made as select * from events`:                             `select count(*) from made`,
			`; alter table events rename to made`:                                    `delete from made`,
			`; alter table events rename to made; alter table kinds rename to sorts`: `delete from sorts`,
			`; alter table events rename to gone; create table events (like gone); create table made (like gone)`: `
				insert into events select * from made`,
		} {
			if port.earlier = earlier; !strings.Contains(port.run(sample{sql: sql}, delivery{}).message, "has created") {
				t.Errorf("%s; %s: want a refusal", earlier, sql)
			}
		}
	})
	t.Run("refusals", func(t *testing.T) {
		port.after = ""
		for _, r := range refusedStages {
			if got := port.run(sample{sql: r[0]}, delivery{}); got.verdict != "0A000" || !strings.Contains(got.message, r[1]) {
				t.Errorf("%s: got %v, want a refusal with %q", r[0], got, r[1])
			}
		}
		port.earlier = "; alter table events enable row level security"
		defer func() { port.earlier = "" }()
		got := port.run(sample{sql: "delete from events where exists (select from topics)"}, delivery{})
		if !strings.Contains(got.message, "row security") {
			t.Errorf("a write that reads no column under row security: got %v", got)
		}
	})
	t.Run("a new row is not deleted for missing in the subquery", func(t *testing.T) { keepsNewRows(c.handle(t)) })
	t.Run("no update is lost", func(t *testing.T) { losesNoUpdate(c.handle(t)) })
	t.Run("a locked row that no longer qualifies gives way to the next", func(t *testing.T) { locksTheNextRow(c.handle(t)) })
	t.Run("a join finds a partner that its lookup has missed", func(t *testing.T) { findsNewPartner(c.handle(t)) })
	t.Run("a column that the schema lacks is not lost", func(t *testing.T) { keepsNewColumn(c.handle(t)) })
}

// keepsNewColumn adds columns behind the sidecar, which plans by its old schema until it looks again.
func keepsNewColumn(c *cluster) {
	port := connect(c, c.endpoint())
	port.exec(`create table archive (like events)`)
	for i, sql := range []string{
		`insert into archive select * from events`,
		`insert into archive select * from events`, // by the kept plan
		`with gone as (delete from events returning *) insert into archive select * from gone`,
	} {
		for shard := range 2 {
			connect(c, c.direct(shard, "ringside")).exec(fmt.Sprintf(
				`alter table events add x%d int default 5; alter table archive add x%[1]d int; truncate archive`, i))
		}
		port.exec(sql)
		if got := port.exec(fmt.Sprintf(`select bool_and(x%d is not null) from archive`, i)); got != "t" {
			c.Errorf("%s: all rows have the new column's value: %q", sql, got)
		}
	}
}

// describeDifference leaves out the rows that both answers have.
func describeDifference(got, want formAnswer) string {
	only := func(a, b formAnswer) (rows []string) {
		for row := range strings.SplitSeq(a.rows, "\n") {
			if strings.Count("\n"+a.rows+"\n", "\n"+row+"\n") > strings.Count("\n"+b.rows+"\n", "\n"+row+"\n") {
				rows = append(rows, row)
			}
		}
		return rows[:min(len(rows), 5)]
	}
	return fmt.Sprintf(" got: %s %s %q\nwant: %s %s %q",
		got.verdict, got.message, only(got, want), want.verdict, want.message, only(want, got))
}

// whileBlocked runs a statement on the SQL port until it waits for a lock on a shard, then calls release, and returns
// the statement's rows.
func whileBlocked(c *cluster, shard int, sql string, release func()) string {
	c.Helper()
	client, done := connect(c, c.endpoint()), make(chan error, 1)
	var rows string
	go func() {
		var err error
		rows, err = client.try(sql)
		done <- err
	}()
	connect(c, c.direct(shard, "ringside")).await("t", "select count(*) > 0 from pg_locks where not granted")
	release()
	rig.Must(c, <-done)
	return rows
}

func keepsNewRows(c *cluster) {
	other := connect(c, c.endpoint())
	blocker := connect(c, c.direct(0, "app"))
	blocker.exec("select pg_advisory_lock(40)")
	whileBlocked(c, 0, `delete from events where n not in (select n from events order by n desc limit 4)
		and (select pg_advisory_xact_lock(40)) is not null`, func() {
		other.exec("insert into events select i, 100 + i from generate_series(1, 8) i")
		blocker.exec("select pg_advisory_unlock(40)")
	})
	other.want("4|8", "select count(*) filter (where n < 100), count(*) filter (where n > 100) from events")
}

func losesNoUpdate(c *cluster) {
	const clients, rounds = 4, 10
	reader := connect(c, c.endpoint())
	reader.exec("update people set n = 0")
	var group sync.WaitGroup
	for range clients {
		client := connect(c, c.endpoint())
		group.Go(func() {
			for range rounds {
				if _, err := client.try(`begin; select 1 from kinds; update people set n = n + (select count(*) from tags)
					where id in (select owner from topics where id = 9); commit`); err != nil {
					c.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	reader.want(fmt.Sprint(clients*rounds*3), "select sum(n) from people")
}

func locksTheNextRow(c *cluster) {
	ids := c.keysOn(1, 200, 2)
	other := connect(c, c.endpoint())
	other.exec("insert into topics (id, owner, n) values ($1, 1, 70), ($2, 2, 70)", ids[0], ids[1])
	other.exec(fmt.Sprint("begin; update topics set n = 0 where id = ", ids[0]))
	got := whileBlocked(c, 1, `select t.id from topics t join people p on p.id = t.owner where t.n = 70
		order by t.id limit 1 for update`, func() { other.exec("commit") })
	rig.Must(c, differ("the locked row", got, fmt.Sprint(ids[1])))
}

func findsNewPartner(c *cluster) {
	ids := c.keysOn(1, 300, 2)
	other := connect(c, c.endpoint())
	other.exec("insert into people (id, name) values ($1, 'before'), ($2, 'after')", ids[0], ids[1])
	other.exec("insert into topics (id, owner) values ($1, $1)", ids[0])
	blocker := connect(c, c.direct(1, "app"))
	blocker.exec("begin; lock people")
	join := fmt.Sprint("select p.name from topics t join people p on p.id = t.owner where t.id = ", ids[0])
	if plan := other.exec("explain (route, verbose) " + join); !strings.Contains(plan, "keys 1: ") {
		c.Fatalf("the join has no lookup:\n%s", plan)
	}
	got := whileBlocked(c, 1, join, func() {
		other.exec("update topics set owner = $2 where id = $1", ids[0], ids[1])
		blocker.exec("commit")
	})
	rig.Must(c, differ("the partner", got, "after"))
}
