package sql

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

const insertSchema = `
create sequence shared;
create sequence other_numbers;
create type hue as enum ('red', 'green');
create table people (id bigserial primary key, name varchar(8) default 'nobody');
create table posts (id int generated always as identity, author int, body text, score numeric(4, 1), hue hue, day date,
	primary key (author, id));
create table tags (owner text, label text, uses int default 1, primary key (owner, label));
create table tokens (id uuid primary key default gen_random_uuid(), n bigint default nextval('shared'),
	code text default 'T' || nextval('other_numbers'));
create table visits (id serial, person int, year int, primary key (person, year, id)) partition by list (year);
create table visits_1 partition of visits for values in (1);
create table visits_2 partition of visits for values in (2);
create table tickets (id serial primary key, seat int unique)`

// Promise P10 for INSERT, and ids that are unique in the cluster.
func TestInsertsAcrossShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, schema: insertSchema, config: "invalidation: off",
		settings:  map[string]string{"max_prepared_transactions": "20"},
		keyspaces: []string{`{ name: person, pattern: "person:{id:int}", table: people, value: name, ttl: 10m }`},
	})
	rig.Soak(t)
	c.First().MustRun("table", "shard", "people", "tokens", "tickets", "--by", "id", "--wait")
	for table, column := range map[string]string{"posts": "author", "tags": "owner", "visits": "person"} {
		c.First().MustRun("table", "shard", table, "--by", column, "--wait")
	}
	createSingleServer(c, "single").exec(tables + ";" + insertSchema)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"as one server", insertAsOneServer}, {"with parameters", insertWithParameters}, {"refusals", insertRefusals},
		{"in every form", insertInEveryForm},
		{"the client's own use of sequences", insertBesideSequences}, {"RING NEXTID", insertNextID},
	} {
		t.Run(step.name, func(t *testing.T) { step.run(t, c.handle(t)) })
	}
	t.Run("weight 0, and two sidecars during a move", func(t *testing.T) {
		insertDuringMove(t, c.handle(t))
	})
}

var insertStatements = []string{
	`insert into people (name) values ('ada') returning *`,
	`insert into people default values returning *`,
	`insert into people values (default, 'b'), (100, default), ((default), 'it''s\'), (nextval('people_id_seq'), 'e')
			returning id, name`,
	`insert into people as p (name) values ('a'), ('b'), ('c'), ('d'), ('e'), ('f') returning p.id * 2, name`,
	`INSERT INTO "public"."people" ("name") /* $1 */ VALUES ('x'), ('y') -- the end`,
	`insert into people (name) values ('far too long')`,
	`insert into people (name, id) values ('a')`,
	`insert into people (id) values (200), (null), (201)`,
	`insert into people (id) values (202), (203), (204), (100)`,
	`insert into people (id) values (300 + 1), ('302'::int), (302.6), (abs(-304)), (-305) returning id`,
	`select setval('people_id_seq', 400)`,
	`insert into people (name) select chr(96 + i) from generate_series(1, 6) i returning *`,
	`insert into people (id, name) select i, repeat('x', i - 500) from generate_series(505, 510) i`,
	`insert into people select i * 1.5::float8 from generate_series(401, 405) i returning id`,
	`insert into people (name) select 'none' where false returning id`,
	`select * from people order by id`,

	`insert into posts (author, body) values (1, 'a') returning id`,
	`insert into posts (id, author) values (7, 1)`,
	`insert into posts (id, author) overriding system value values (70, 1), (default, 2), (71, 3) returning id`,
	`insert into posts (id, author) overriding user value values (7, 1), (8, 2), (9, 3) returning id`,
	`insert into posts (author, score, hue, day, body) select i, i / 3.0, 'red', '2020-02-02', i = 2
			from generate_series(1, 5) i returning *`,
	`with n as (select * from unnest('{4,5,6}'::int[], '{"a\"b","",NULL}'::text[]) u (i, t))
			insert into posts (author, body) select * from n returning *`,
	`insert into notes values (1, 'home'), (2, 'too'), (3, 'three')`,
	`insert into posts (author, body) select * from notes order by id returning *`,
	`insert into posts (author, body) values ((select max(id) from notes), 'computed') returning *`,
	`insert into posts (author, body) select author, 'again' from posts where author = 1 order by id returning *`,
	`insert into posts (author, hue) select author, hue from posts where hue is not null order by id returning *`,
	`insert into tags (owner, label) select author, 'n' || count(*) from posts group by author`,
	`select * from posts order by id`,

	`insert into tags values ('a', 'x'), ('b', 'x'), ('c', 'x'), ('d', 'x'), ('', 'x')`,
	`insert into tags values ('a', 'x'), ('e', 'x'), ('b', 'x'), ('f', 'x'), ('g', 'x'), ('c', 'x'), ('h', 'x')
			on conflict do nothing returning label, owner`,
	`insert into tags values ('h', 'x'), ('i', 'x'), ('a', 'x'), ('d', 'x'), ('b', 'x')
			on conflict (owner, label) do update set uses = tags.uses + excluded.uses returning *`,
	`insert into tags values ('a', 'x'), ('b', 'x'), ('c', 'x'), ('d', 'x'), ('a', 'x')
			on conflict (owner, label) do update set uses = 0`,
	`select * from tags order by owner collate "C", label`,

	`insert into tags values ('q', (select max(label) from tags where owner = 'h')), ('r', 'y') returning *`,
	`delete from tags where owner in ('q', 'r')`,

	`insert into tokens (n) values (default), (nextval('shared')), (default) returning n, code`,
	`insert into tokens default values returning n, code, length(id::text)`,
	`insert into tokens (n, code) values (nextval('other_numbers'), 'a'), (7, 'b' || nextval('shared')) returning n, code`,
	`select count(distinct id) from tokens`,
	`insert into visits (person, year) values (1, 1), (2, 2), (3, 1), (4, 2) returning id`,
	`insert into visits_2 (person, year) values (5, 2) returning id`,

	`begin; insert into people (name) values ('kept'); savepoint s; insert into people (name) values ('a'), ('b'), ('c');
			rollback to s; commit; select * from people where id > 400 order by id`,
	`begin read only; insert into tags values ('p', 'x'), ('q', 'x'), ('r', 'x'), ('s', 'x')`,
	`rollback`,
}

// insertInEveryForm comes after the comparisons with one server, since each form takes values of the sequences.
func insertInEveryForm(t *testing.T, c *cluster) {
	app := connect(t, c.endpoint())
	app.exec("delete from people; delete from notes; truncate posts, tags, tokens, visits")
	for i, sql := range insertStatements {
		app.exec(fmt.Sprintf("rollback; select setval('people_id_seq', %d)", 100_000*(i+1))) // beyond the explicit ids
		c.tryForms(app, sql)
		_, _ = app.try(sql) // later statements need its rows; insertAsOneServer has checked its answer
	}
}

func insertAsOneServer(t *testing.T, c *cluster) {
	endpoint, single := dial(t, c.endpoint()), dial(t, singleServer(c, "single"))
	enumOID := regexp.MustCompile(`hue:\d+`) // which differs between databases
	ask := func(w *wire, sql string) string { return enumOID.ReplaceAllString(w.query(sql), "hue") }
	for _, sql := range insertStatements {
		if err := differ(sql, ask(endpoint, sql), ask(single, sql)); err != nil {
			t.Error(err)
		}
	}
	for shard := range c.shards {
		connect(t, c.direct(shard, "app")).want("t|t|t",
			"select exists (select from people), exists (select from posts), exists (select from tags)")
	}
	connect(t, c.direct(1, "app")).want("0", "select count(last_value) from pg_sequences where schemaname = 'public'")

	portions := []pgproto3.FrontendMessage{
		&pgproto3.Parse{Query: "insert into posts (author) select generate_series(1, 5) returning id, author"},
		&pgproto3.Bind{}, &pgproto3.Execute{MaxRows: 2}, &pgproto3.Execute{}, &pgproto3.Sync{},
	}
	rig.Must(t, differ("in portions", endpoint.ask(portions...), single.ask(portions...)))
}

func insertWithParameters(t *testing.T, c *cluster) {
	endpoint, single := connect(t, c.endpoint()), connect(t, singleServer(c, "single"))
	same := func(sql string, args ...any) {
		t.Helper()
		rig.Must(t, differ(sql, endpoint.exec(sql, args...), single.exec(sql, args...)))
	}
	for i, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec} {
		for author := range 4 {
			same(`insert into people (name) values ($1) returning *`, mode, "one")
			same(`insert into posts (author, hue) values ($1, $2) returning id, author, hue`, mode, author, "green")
		}
		same(`insert into posts (body, author) values ($1, $2), ($3, $4 + 1), ($1, 3), (null, $5::integer) returning *`,
			mode, "twice", 1, "once", 1, 4)
		same(`insert into tags values ($1, $2), ('b', $2), ('c', $2), ('d', $2)
			on conflict (owner, label) do update set uses = $3 returning uses, $4::text`, mode, "a", "x", 10+i, "tail")
		same(`insert into posts (author, body) (select * from unnest($1::int[], $2::text[])) returning *`,
			mode, []int{4, 3, 2, 1}, []string{"d", "c", "b", "a"})
	}

	const rows = 10_000
	values, args := make([]string, rows), make([]any, 0, 2*rows)
	for i := range values {
		values[i], args = fmt.Sprintf("($%d, $%d)", 2*i+1, 2*i+2), append(args, i%97, strconv.Itoa(i))
	}
	same("insert into posts (author, body) values "+strings.Join(values, ", ")+" returning id, body", args...)

	// A prepared statement must not go on under its old description, on whichever shard its row lands.
	w := dial(t, c.endpoint())
	w.ask(&pgproto3.Parse{Name: "all", Query: "insert into tickets default values returning *"}, &pgproto3.Sync{})
	run := []pgproto3.FrontendMessage{&pgproto3.Bind{PreparedStatement: "all"}, &pgproto3.Execute{}, &pgproto3.Sync{}}
	rig.Must(t, differ("before", w.ask(run...), "BindComplete Row(1|NULL) Complete(INSERT 0 1) Ready(I)"))
	endpoint.exec("alter table tickets add column extra int")
	for range 6 {
		rig.Must(t, differ("after", w.ask(run...), "Error(0A000) Ready(I)"))
	}
}

func insertRefusals(t *testing.T, c *cluster) {
	app := connect(t, c.endpoint())
	for _, refused := range [][2]string{
		{"changes the shard key", `insert into tags values ('a', 'x') on conflict (owner, label) do update set owner = 'z'`},
		{"default", `insert into tags (label) values ('x')`},
		{"sequence", `merge into posts using (select) s on author = 1 when not matched then insert (author) values (1)`},
		{"32 MiB", `insert into posts (author, body) select i, repeat('x', 1 << 20) from generate_series(1, 33) i`},
	} {
		words, sql := refused[0], refused[1]
		c.tryForms(app, sql)
		if refusal := app.wantError("0A000", sql); !strings.Contains(refusal.Message, words) || refusal.Hint == "" {
			t.Errorf("%s: got %q with the hint %q, want %q and a hint", sql, refusal.Message, refusal.Hint, words)
		}
	}
	app.exec("grant insert on tokens to other")
	const forbidden = "insert into tokens (n, code) values (nextval('people_id_seq'), '')"
	other := connect(t, dsn(c.First().Postgres, "other", "app"))
	c.tryForms(other, forbidden)
	other.wantError("42501", forbidden)
}

func insertBesideSequences(t *testing.T, c *cluster) {
	app := routingTest{cluster: c, client: connect(t, dsn(c.First().Postgres, "batch", "app"))}
	busy := func() {
		for range 200 {
			app.exec("insert into tickets (seat) values ($1)", nil)
		}
	}
	busy()
	app.exec("select setval('tickets_id_seq', 5000)")
	app.want("5001", "insert into tickets default values returning id")
	app.want("5002", "select nextval('tickets_id_seq')")
	app.want("5003", "insert into tickets default values returning id")
	app.want("5003", "select currval('tickets_id_seq')")
	app.want("5003", "select currval(pg_get_serial_sequence('tickets', 'id'))")
	app.want("5003", "select lastval()")
	app.want("t", "select nextval('other_numbers') = currval('other_numbers')")

	busy()
	app.exec("begin; truncate tickets restart identity")
	app.want("1\n2\n3", "insert into tickets (seat) values (1), (2), (3) returning id")
	app.exec("commit")
	app.want("4", "insert into tickets default values returning id")

	app.exec("alter sequence tickets_id_seq maxvalue 205")
	busy()
	app.want("205", "insert into tickets default values returning id")
	app.wantError("2200H", "insert into tickets default values")
}

func insertNextID(t *testing.T, c *cluster) {
	app := connect(t, c.endpoint())
	app.exec("select setval('people_id_seq', 10000)")
	c.First().Want("10001", "ring", "nextid", "person")
	c.Sidecars[1].Want("[10002 10003 10004]", "ring", "nextid", "person", 3)
	app.want("10005", "insert into people default values returning id")
	for words, args := range map[string][]any{
		"-ERR there is no keyspace":     {"people"},
		"-ERR keyspace user has no ids": {"user"},
		"-ERR count must be":            {"person", 0},
		"-ERR count must be an integer": {"person", "many"},
		"-ERR syntax":                   {},
	} {
		if got := c.First().Try(append([]any{"ring", "nextid"}, args...)...); !strings.HasPrefix(got, words) {
			t.Errorf("RING NEXTID %v: %s, want %s", args, got, words)
		}
	}
}

func insertDuringMove(t *testing.T, c *cluster) {
	app, home := connect(t, c.endpoint()), connect(t, c.direct(0, "app"))
	app.exec("truncate people, posts")
	c.First().MustRun("shard", "weight", "s1", "0")
	app.exec("insert into people (name) select 'many' from generate_series(1, 100)")
	for range 10 {
		app.exec("insert into people default values")
		c.First().Try("set", "person:"+c.First().Try("ring", "nextid", "person"), "redis")
	}
	home.want("0", "select count(*) from people")
	app.want("120", "select count(*) from people")
	c.First().MustRun("shard", "weight", "s1", "1")
	app.exec("truncate people")

	var writers sync.WaitGroup
	moved := make(chan struct{})
	acknowledged := make([][]string, 2*len(c.Sidecars))
	for i := range acknowledged {
		writer, pause := connect(t, dsn(c.Sidecars[i/2].Postgres, "app", "app")), "select pg_sleep(0.02)"
		sql := "insert into posts (author) values (1), (2), (3), (4), (5), (6) returning id"
		if i%2 == 0 {
			sql = fmt.Sprintf("insert into posts (author) values (%d) returning id", i)
		}
		writers.Go(func() {
			for running := true; running; {
				ids, err := writer.try(sql)
				if err == nil {
					_, err = writer.try(pause)
				}
				if acknowledged[i] = append(acknowledged[i], strings.Fields(ids)...); err != nil {
					t.Error(err)
					return
				}
				select {
				case <-moved:
					running = false
				default:
				}
			}
		})
	}
	app.await("t", "select count(*) > 20 from posts")
	outcome := c.First().Run("move", "start", "--vnodes", "0-49151", "--to", "s2", "--wait")
	close(moved)
	writers.Wait()
	outcome.Succeeds()

	want, got := slices.Concat(acknowledged...), strings.Fields(app.exec("select distinct id from posts"))
	slices.Sort(want)
	slices.Sort(got)
	rig.Must(t, differ("the ids of the rows", strings.Join(got, " "), strings.Join(want, " ")))
	app.want(strconv.Itoa(len(want)), "select count(*) from posts")
}
