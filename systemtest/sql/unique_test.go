package sql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// uniqueSchema has one table for each kind of constraint. All are sharded by k.
const uniqueSchema = `
create table people (k bigint primary key, email text unique, n int not null default 0);
create table posts (id serial primary key, k bigint not null references people on delete cascade, title text);
create table tokens (id uuid primary key default gen_random_uuid(), k bigint not null);
create table handles (k bigint primary key, name text, gone bool not null default false, code int,
	no int generated always as identity, twice int generated always as (code * 2) stored unique);
create unique index handles_name on handles (lower(name)) where not gone;
create table slots (k bigint primary key, a int, b date, unique nulls not distinct (a, b));
create table stays (k bigint primary key, during int4range, exclude using gist (during with &&));
create table ranks (k bigint primary key, place int unique deferrable, late int unique deferrable initially deferred);
create table events (k bigint, day int, ref text, primary key (k, day), unique (ref, day)) partition by range (day);
create table events_1 partition of events for values from (0) to (10);
create table events_2 partition of events for values from (10) to (20);
create table logins (k bigint primary key, name text unique);
create function fold() returns trigger language plpgsql as $$begin new.name := lower(new.name); return new; end$$;
create trigger fold before insert or update on logins for each row execute function fold();
create table signups (k bigint primary key, email text);
create function enrol() returns trigger language plpgsql as
	$$begin insert into people (k, email) values (new.k, new.email); return null; end$$;
create trigger enrol after insert on signups for each row execute function enrol();
create function add_person(bigint, text) returns void language sql as 'insert into people values ($1, $2)';
create function seems_to_read(bigint, text) returns void stable language plpgsql as
	$$begin execute 'select add_' || 'person($1, $2)' using $1, $2; end$$;
create table teams (k bigint, code text, primary key (k, code));
create table badges (k bigint primary key, code text unique, foreign key (k, code) references teams on update cascade);
create table nodes (id text primary key, k bigint not null, parent text references nodes);
create table secrets (k bigint primary key, word text unique, owner name default current_user);
alter table secrets enable row level security;
create policy own on secrets using (owner = current_user);
grant insert, select on secrets to other`

var uniqueTables = strings.Fields(`people posts tokens handles slots stays ranks events logins signups teams badges
	nodes secrets`)

// A uniqueCluster has three shards, and a spare server that gets the same statements.
type uniqueCluster struct {
	*cluster
	keys *strings.Replacer // :a1 is the first key of s1, :b2 the second of s2, and so on
}

func startUnique(t *testing.T, p plan) uniqueCluster {
	p.shards, p.spares, p.schema, p.sharded = 3, 1, uniqueSchema, map[string]string{}
	for _, table := range uniqueTables {
		p.sharded[table] = "k"
	}
	p.keyspaces = []string{`{ name: person, pattern: "person:{k:int}", table: people, value: email, ttl: 10m }`}
	c := start(t, p)
	var pairs []string
	for shard, letter := range "abc" {
		for i, key := range c.keysOn(shard, 1, 4) {
			pairs = append(pairs, fmt.Sprintf(":%c%d", letter, i+1), strconv.FormatInt(key, 10))
		}
	}
	return uniqueCluster{c, strings.NewReplacer(pairs...)}
}

func (u uniqueCluster) in(t testing.TB) uniqueCluster { return uniqueCluster{u.handle(t), u.keys} }

func (u uniqueCluster) sql(text string) string { return u.keys.Replace(text) }

func (u uniqueCluster) empty(c *client) {
	for _, table := range slices.Backward(uniqueTables) {
		c.exec("delete from " + table)
	}
	c.exec(`select setval('posts_id_seq', 1, false), setval('handles_no_seq', 1, false)`)
}

// outcome runs a step, and describes all that its client learns. "copy ... <data" loads data, and " || " separates the
// statements of a pipeline.
func outcome(c *client, step string, extended bool) string {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	var results []*pgconn.Result
	var err error
	switch load, data, copies := strings.Cut(step, " <"); {
	case copies && strings.HasPrefix(load, "copy"):
		results = []*pgconn.Result{{}}
		results[0].CommandTag, err = c.PgConn().CopyFrom(ctx, strings.NewReader(data), load)
	case extended:
		var batch pgconn.Batch
		for sql := range strings.SplitSeq(step, " || ") {
			batch.ExecParams(sql, nil, nil, nil, nil)
		}
		results, err = c.PgConn().ExecBatch(ctx, &batch).ReadAll()
	default:
		results, err = c.PgConn().Exec(ctx, strings.ReplaceAll(step, " || ", "; ")).ReadAll()
	}
	var text strings.Builder
	for _, r := range results {
		for _, row := range r.Rows {
			text.WriteString(rowText(row) + "\n")
		}
		if tag := r.CommandTag.String(); tag != "" {
			text.WriteString(tag + "\n")
		}
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		fmt.Fprintf(&text, "%s %s.%s %s: %s: %s\n", e.Code, e.SchemaName, e.TableName, e.ConstraintName, e.Message, e.Detail)
	} else if err != nil {
		text.WriteString(err.Error() + "\n")
	}
	return text.String() + string(c.PgConn().TxStatus())
}

// uniqueScripts have one step in each line. One that begins with a SQLSTATE must end with that.
var uniqueScripts = map[string]string{
	"a table that refers to itself": `insert into nodes values ('root', :a1, null), ('leaf', :a1, 'root')
		23505 insert into nodes values ('root', :b1, null)
		insert into nodes values ('leaf', :b1, null) on conflict do nothing
		insert into nodes values ('other', :b1, null)
		23505 update nodes set id = 'leaf' where k = :b1`,
	"by key": `insert into people values (:a1, 'x'), (:b1, 'y') returning k
		23505 insert into people values (:b2, 'x') returning k
		23505 insert into people values (:a2, 'y')
		23505 update people set email = 'x' where k = :b1 returning *
		update people set email = 'y', n = 1 where k = :b1 returning *
		update people set email = 'z' where k = :b1 returning *
		insert into people values (:c1, 'y'), (:c2, null), (:a2, null)
		23505 with one as (insert into people values (:c3, 'x') returning k) select * from one
		23505 merge into people p using (select :c3 as k) s on p.k = s.k and p.k = :c3 when not matched then insert values (:c3, 'z')
		23505 /* ringside: shard=s3 */ insert into people values (:c3, 'z')`,
	"by a call that is not expected to write": `insert into people values (:a1, 'x')
		23505 /* ringside: key=:b1 */ select seems_to_read(:b1, 'x')
		/* ringside: key=:b1 */ select seems_to_read(:b1, 'y') is null
		23505 insert into people values (:c1, 'y')`,
	"on several shards": `insert into people values (:a1, 'a'), (:b1, 'b'), (:c1, 'c')
		23505 insert into people values (:a2, 'd'), (:b2, 'c') returning k
		23505 insert into people values (:a2, 'd'), (:b2, 'd')
		23505 insert into people select :c2, email from people where k = :a1
		23505 update people set email = 'c' where email = 'a' returning k
		23505 update people set email = 'same'
		update people set email = email || '!'
		update people set email = email, n = 2`,
	"copy": `insert into people values (:a1, 'a')
		23505 copy people (k, email) from stdin csv <:b1,b\n:c1,a\n
		23505 copy people (k, email) from stdin csv <:b1,b\n:c1,b\n
		copy people (k, email) from stdin csv <:b1,b\n:c1,c\n
		copy posts (k) from stdin <:a1\n:b1\n
		23505 copy posts (id, k) from stdin csv <1,:c1\n`,
	"transactions": `insert into people values (:a1, 'x')
		begin
		delete from people where k = :a1
		insert into people values (:b1, 'x')
		savepoint s
		23505 insert into people values (:c1, 'x')
		25P02 select 1
		rollback to s
		update people set email = 'y' where k = :b1
		insert into people values (:c1, 'x')
		rollback to s
		insert into people values (:a2, 'y')
		commit
		begin isolation level serializable
		insert into people values (:c2, 'z')
		commit
		begin isolation level repeatable read
		insert into people values (:c3, 'v')
		23505 insert into people values (:b3, 'v')
		commit`,
	"pipelines": `insert into people values (:a1, 'x') || insert into people values (:b1, 'y') returning k || select 1
		23505 insert into people values (:a2, 'p') || insert into people values (:c1, 'y') || insert into people values (:c2, 'q')
		select 1 || update people set email = 'w' where k = :a1 returning email`,
	"ids": `insert into people values (:a1), (:b1), (:c1)
		insert into posts (k) values (:a1), (:b1) returning id
		23505 insert into posts (id, k) values (1, :b1)
		23505 update posts set id = 1 where k = :b1
		insert into posts (id, k) values (4, :c1)
		insert into posts (k) values (:a1) returning id
		23505 insert into posts (k) values (:a1)
		insert into posts (k) values (:a1) returning id
		select setval('posts_id_seq', 1)
		23505 insert into posts (k) values (:c1)
		insert into tokens values ('00000000-0000-0000-0000-000000000001', :a1)
		23505 insert into tokens values ('00000000-0000-0000-0000-000000000001', :b1)`,
	"partial, expression and generated": `insert into handles (k, name, code) values (:a1, 'Ann', 1)
		23505 insert into handles (k, name) values (:b1, 'ANN')
		insert into handles (k, name, gone) values (:b1, 'ANN', true)
		23505 update handles set gone = false where k = :b1
		23505 update handles set code = 1 where k = :b1
		23505 insert into handles (k, code) values (:c1, 1)`,
	"nulls not distinct": `insert into slots values (:a1, null, '2020-02-01')
		set datestyle = 'ISO, DMY'
		23505 insert into slots values (:b1, null, '01/02/2020')
		insert into slots values (:b1, null, '01/02/2020') on conflict (a, b) do update set a = 1 returning *
		insert into slots values (:b1, null, null)
		23505 insert into slots values (:c1, null, null)
		reset datestyle`,
	"exclusion": `insert into stays values (:a1, '[1,5)')
		23P01 insert into stays values (:b1, '[4,6)')
		insert into stays values (:b1, '[5,6)')
		23P01 update stays set during = '[0,2)' where k = :b1
		insert into stays values (:c1, '[2,3)'), (:c2, '[7,9)'), (:a2, '[8,10)'), (:b2, '[9,11)') on conflict do nothing returning k`,
	"deferrable": `insert into ranks values (:a1, 1, 1), (:b1, 2, 2)
		update ranks set place = 3 - place, late = 3 - late
		23505 insert into ranks values (:c1, 1, 3)
		begin
		update ranks set late = 1 where k = :a1
		update ranks set late = 2 where k = :b1
		commit
		begin
		insert into ranks values (:c1, 3, 1)
		update ranks set k = k where k = :c1
		23505 commit
		begin
		set constraints public.ranks_place_key deferred
		insert into ranks values (:c1, 1, 3)
		savepoint s
		23505 set constraints all immediate
		rollback to s
		delete from ranks where k = :c1
		commit`,
	"partitions": `insert into events values (:a1, 1, 'x'), (:b1, 11, 'x')
		23505 insert into events values (:c1, 1, 'x')
		23505 insert into events_2 values (:c1, 11, 'x')
		23505 update events set day = 1 where k = :b1
		insert into events values (:c1, 11, 'x') on conflict (ref, day) do update set ref = 'y' returning *`,
	"triggers and cascades": `insert into logins values (:a1, 'Ann')
		23505 insert into logins values (:b1, 'ANN')
		insert into signups values (:a1, 'x')
		23505 insert into signups values (:b1, 'x')
		insert into teams values (:a1, 'p'), (:b1, 'q')
		insert into badges values (:a1, 'p'), (:b1, 'q')
		23505 update teams set code = 'p' where k = :b1
		update teams set code = 'r' where k = :b1`,
	"few rights": `insert into secrets values (:a1, 'x')
		set role other
		23505 insert into secrets values (:b1, 'x')
		insert into secrets values (:b1, 'y')
		insert into secrets values (:c1, 'x') on conflict do nothing
		reset role`,
	"on conflict": `insert into people values (:a1, 'a'), (:b1, 'b')
		insert into people values (:c1, 'a') on conflict (email) do update set n = people.n + 1 returning *
		insert into people values (:c1, 'b') on conflict on constraint people_email_key do update set n = 7 returning *
		insert into people values (:a1, 'b') on conflict (email) do nothing
		insert into people values (:c1, 'a'), (:c2, 'c'), (:a2, 'c'), (:b2, lower('D')), (:b1, 'e'), (:c3, 'e') on conflict do nothing returning *
		insert into people values (:a3, 'e', 1), (:a4, 'f', 2), (:c4, 'b', 3) on conflict (email) do update set n = excluded.n, email = excluded.email returning *
		21000 insert into people values (:a2, 'g'), (:b3, 'g') on conflict (email) do update set n = 1
		23505 insert into people values (:b3, 'a') on conflict (k) do nothing
		23505 insert into people values (:b3, 'a') on conflict (email) do update set email = 'b'
		insert into people select k + 1000, email from people order by k on conflict (email) do update set n = 9 where people.n = 0 returning k
		insert into posts (k) values (:a1) on conflict (id) do nothing returning id
		insert into posts (id, k, title) values (1, :a1, 't'), (5, :b1, 'u') on conflict (id) do update set k = excluded.k, title = excluded.title returning *
		insert into posts (id, k, title) values (5, :a1, 'v') on conflict (id) do update set title = excluded.title returning *
		insert into handles (k, name, code) values (:a1, 'Ann', 1)
		insert into handles (k, name) values (:b1, 'ANN') on conflict (lower(name)) where not gone do update set code = 2 returning k
		insert into handles (k, code) values (:c1, 2) on conflict (twice) do update set gone = true returning k`,
}

// TestConstraintsHoldAsOnOneServer guards P10 for unique and exclusion constraints without the shard key.
func TestConstraintsHoldAsOnOneServer(t *testing.T) {
	t.Parallel()
	all := startUnique(t, plan{sidecars: 2, config: "invalidation: off"})
	for name, script := range uniqueScripts {
		t.Run(name, func(t *testing.T) {
			u := all.in(t)
			cluster, one := connect(t, u.endpoint()), connect(t, u.direct(3, "app"))
			for _, extended := range []bool{false, true} {
				u.empty(cluster)
				u.empty(one)
				for line := range strings.Lines(script) {
					step, code := strings.ReplaceAll(u.sql(strings.TrimSpace(line)), `\n`, "\n"), ""
					if step[0] >= '0' && step[0] <= '9' {
						code, step, _ = strings.Cut(step, " ")
					}
					want := outcome(one, step, extended)
					if last := strings.Split(want, "\n"); code != "" && !strings.HasPrefix(last[len(last)-2], code) {
						t.Fatalf("%s: one server gives %s, and the script says %s", step, want, code)
					}
					rig.Must(t, differ(step, outcome(cluster, step, extended), want))
				}
				for _, table := range uniqueTables {
					sql := "select t::text from " + table + " t order by 1"
					rig.Must(t, differ(sql, cluster.exec(sql), one.exec(sql)))
				}
			}
		})
	}
	t.Run("refusals", func(t *testing.T) { testUniqueRefusals(all.in(t)) })
	t.Run("waits", func(t *testing.T) { testUniqueWaits(all.in(t)) })
	t.Run("drawn ids", func(t *testing.T) { testDrawnIDs(all.in(t)) })
	t.Run("redis", func(t *testing.T) { testUniqueByRedis(all.in(t)) })
	t.Run("copies of moves", func(t *testing.T) { testCopiesOfMoves(all.in(t)) })
	t.Run("new indexes", func(t *testing.T) { testNewIndexes(all.in(t)) })
	t.Run("per shard", func(t *testing.T) { testPerShard(all.in(t)) })
	t.Run("a lacking right", func(t *testing.T) { testLackingRight(all.in(t)) })
}

func testUniqueRefusals(u uniqueCluster) {
	c := connect(u, u.endpoint())
	u.empty(c)
	c.exec(u.sql(`insert into people values (:a1, 'a'); insert into logins values (:a1, 'ann')`))
	c.wantError("0A000", u.sql(`insert into people values (:b1, 'a') on conflict (email) do update set k = excluded.k`))
	c.wantError("0A000", u.sql(`insert into logins values (:b1, 'ANN') on conflict (name) do nothing`))
	c.want(u.sql(":a1|a|0"), `select * from people`)

	// Code that reads the proposed row's other rows would run on the shard of the conflict.
	c.exec(u.sql(`insert into handles (k, name) values (:a1, 'ann'); insert into teams values (:b1, 'p')`))
	for made, undo := range map[string]string{
		rowTrigger("counts", "before insert on handles for each row",
			`begin new.gone := not exists (select from teams where k = new.k); return new; end`): "drop function counts cascade",
		`alter table handles enable row level security, force row level security; create policy teamless on handles
			using (true) with check (not exists (select from teams t where t.k = handles.k))`: `drop policy teamless on handles;
			alter table handles disable row level security, no force row level security`,
	} {
		c.exec(made)
		e := c.wantError("0A000", u.sql(`insert into handles (k, name) values (:b1, 'ann') on conflict do nothing`))
		if c.exec(undo); !strings.Contains(e.Message, "would miss the rows") {
			u.Errorf("after %s: %s", made, e.Message)
		}
	}

	// The probe would evaluate this check without the rows of the key.
	c.exec(`create function in_team(bigint) returns bool language sql as 'select exists (select from teams where k = $1)';
		comment on function in_team is 'ringside: local'; alter table handles add constraint member check (in_team(k)) not valid`)
	c.wantError("0A000", u.sql(`insert into handles (k, name) values (:b1, 'bob')`))
	c.exec(`drop function in_team cascade`)

	// One server would let the code handle these violations.
	c.exec(rowTrigger("tries", "after insert on teams for each row", `begin insert into people values (new.k, 'a');
		return null; exception when unique_violation then return null; end`))
	c.wantError("0A000", u.sql(`insert into teams values (:c1, 'p')`))
	c.exec(u.sql(`drop function tries cascade; insert into teams values (:c1, 'p')`))
	c.wantError("0A000", `do $$ begin create unique index on teams (code); exception when others then null; end $$`)

	// The statement has parameters, and is prepared.
	const upsert = `insert into people (k, email) values ($1, $2) on conflict (email) do update set n = $3 returning k, n`
	for n, key := range []string{":b1", ":c1"} {
		id, _ := strconv.Atoi(u.sql(key))
		c.want(u.sql(":a1|")+strconv.Itoa(n), upsert, id, "a", n)
	}

	// A client cannot call what runs as ringside's role, nor read the sidecar's key from a plan.
	config, err := pgx.ParseConfig(u.endpoint())
	rig.Must(u, err)
	var notices strings.Builder
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { notices.WriteString(n.Detail) }
	conn, err := pgx.ConnectConfig(u.Context(), config)
	rig.Must(u, err)
	curious := &client{conn, u}
	defer curious.close()
	curious.want(`{"unregistered": true}`, `select convert_from(ringside.unique_call('k', '', '{"op": "list"}'), 'UTF8')`)
	curious.exec(u.sql(`set client_min_messages = log; set debug_print_plan = on; insert into people values (:b1, 'b')`))
	call := u.admin(1, `select 'ringside.unique_call'::regproc::oid`)
	if text := notices.String(); !strings.Contains(text, "MODIFYTABLE") || strings.Contains(text, ":funcid "+call+" ") {
		u.Errorf("the client must get the plan of its INSERT, and not that of the sidecar's call: %.500s", text)
	}
}

// testUniqueWaits has a writer meet an open transaction on an earlier shard, and on a later one.
func testUniqueWaits(u uniqueCluster) {
	first, second := connect(u, u.endpoint()), connect(u, u.endpoint())
	for _, c := range []struct{ holds, waits, end, want string }{
		{":a1", `insert into people values (:b1, 'x') returning email`, "rollback", "x\nINSERT 0 1\nT"},
		{":c1", `insert into people values (:b1, 'x') returning email`, "rollback", "x\nINSERT 0 1\nT"},
		{":a1", `insert into people values (:b1, 'x'), (:c1, 'y') returning email`, "rollback", "x\ny\nINSERT 0 2\nT"},
		{":a1", `insert into people values (:b1, 'x')`, "commit", "23505"},
		{":c1", `insert into people values (:b1, 'x')`, "commit", "23505"},
		{":a1", `copy people (k, email) from stdin csv <:b1,x`, "commit", "23505"},
		{":a1", `insert into people values (:b1, 'x') on conflict (email) do update set n = 5 returning n`, "commit", "5\nINSERT"},
		{":c1", `insert into people values (:b1, 'x') on conflict do nothing`, "commit", "INSERT 0 0"},
	} {
		for _, extended := range []bool{false, true} {
			first.exec(`delete from people`)
			first.exec(u.sql(`begin; insert into people values (` + c.holds + `, 'x')`))
			second.exec(u.sql(`begin; update people set n = 1 where k = :b4`))
			answer := make(chan string, 1)
			go func() { answer <- outcome(second, u.sql(c.waits), extended) }()
			u.awaitProbes(int(c.holds[1]-'a'), func() bool { return len(answer) > 0 })
			first.exec(c.end)
			if got := <-answer; !strings.HasPrefix(got, c.want) {
				u.Fatalf("%s, after the %s of %s: got %q, want %q", c.waits, c.end, c.holds, got, c.want)
			}
			second.exec(`commit`)
		}
	}

	first.exec(u.sql(`delete from people; begin; insert into people values (:a1, 'x')`))
	second.wantError("55P03", u.sql(`set local lock_timeout = '50ms'; insert into people values (:b1, 'x')`))
	second.wantError("57014", u.sql(`set local statement_timeout = '1s'; insert into people values (:c1, 'x')`))

	// The other row is younger than the snapshot of the shard that is probed.
	second.exec(u.sql(`begin isolation level repeatable read; insert into people values (:a2, 'y')`))
	first.exec(`commit`)
	if e := second.wantError("23505", u.sql(`insert into people values (:b1, 'x')`)); e.ConstraintName != "people_email_key" {
		u.Errorf("the constraint is %q", e.ConstraintName)
	}
	second.exec(`rollback`)

	// Two transactions with a deferred constraint are both open, and then commit one after the other.
	first.exec(u.sql(`begin; insert into ranks values (:a1, 1, 1)`))
	second.exec(u.sql(`begin; insert into ranks values (:b1, 2, 1)`))
	first.exec(`commit`)
	second.wantError("23505", `commit`)
}

// awaitProbes returns when a shard has been probed several times, by the ids that its transactions use up.
func (u uniqueCluster) awaitProbes(shard int, answered func() bool) {
	u.Helper()
	admin := connect(u, u.direct(shard, "postgres"))
	defer admin.close()
	const next = `select pg_snapshot_xmax(pg_current_snapshot())::text::bigint`
	before := admin.exec(next)
	rig.Await(u, "several probes", func() bool {
		if answered() {
			u.Fatal("the statement has not waited for the open transaction")
		}
		return admin.exec(next+` > `+before+` + 24`) == "t"
	})
}

func testUniqueByRedis(u uniqueCluster) {
	c, s := connect(u, u.endpoint()), u.First()
	u.empty(c)
	set := func(key, value string) string { return s.Try("SET", u.sql("person:"+key), value) }
	rig.Must(u, differ("the first SET", set(":a1", "x"), "OK"))
	local := set(":a2", "x")
	if !strings.Contains(local, "people_email_key") {
		u.Fatalf("a duplicate on one shard gives %q", local)
	}
	rig.Must(u, differ("a duplicate on another shard", set(":b1", "x"), local))
	rig.Must(u, differ("a new value", set(":b1", "y"), "OK"))
	rig.Must(u, differ("the same again", set(":b1", "y"), "OK"))
	rig.Must(u, differ("a change to a duplicate", set(":a1", "y"), local))
	c.want(u.sql(":a1|x\n:b1|y"), `select k, email from people order by email`)
}
