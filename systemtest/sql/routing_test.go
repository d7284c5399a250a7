package sql

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// A routingTest has a client of the shared cluster of two shards, and users of its own, without orders.
type routingTest struct {
	*cluster
	*client
	// ids has for $a1 and $a2 two users on s1, which is the home shard, and for $b1 and $b2 two on s2. Their names are
	// a1, a2, b1 and b2.
	ids *strings.Replacer
}

func newRoutingTest(t *testing.T, firstID int64) routingTest {
	c := twoShards(t)
	c.everyForm = true
	r := routingTest{cluster: c, client: connect(t, c.endpoint())}
	var pairs []string
	for shard, letter := range []string{"a", "b"} {
		for i, id := range c.keysOn(shard, firstID, 2) {
			name := fmt.Sprint(letter, i+1)
			r.exec("insert into users (id, name) values ($1, $2)", id, name)
			t.Cleanup(func() {
				r.client.exec(fmt.Sprintf(
					"rollback; delete from users where id = %d; delete from orders where tenant = '%[1]d'", id))
			})
			pairs = append(pairs, "$"+name, strconv.FormatInt(id, 10))
		}
	}
	r.ids = strings.NewReplacer(pairs...)
	return r
}

// fill puts the ids into a text.
func (r routingTest) fill(text string) string { return r.ids.Replace(text) }

// exec is the client's, after the other forms of the statement if the test asks for them.
func (r routingTest) exec(sql string, args ...any) string {
	r.t.Helper()
	if r.everyForm {
		r.tryForms(r.client, sql, args...)
	}
	return r.client.exec(sql, args...)
}

func (r routingTest) want(rows, sql string, args ...any) {
	r.t.Helper()
	rig.Must(r.t, differ(sql, r.exec(sql, args...), rows))
}

// wantError always tries the other forms of a statement that is to be refused.
func (r routingTest) wantError(code, sql string, args ...any) *pgconn.PgError {
	r.t.Helper()
	if r.everyForm || code == "0A000" {
		r.tryForms(r.client, sql, args...)
	}
	return r.client.wantError(code, sql, args...)
}

// gives is want for texts with ids.
func (r routingTest) gives(rows, sql string) {
	r.t.Helper()
	r.want(r.fill(rows), r.fill(sql))
}

// refuses fails unless a statement gets 0A000 with these words, and a cure.
func (r routingTest) refuses(words, sql string) {
	r.t.Helper()
	if refusal := r.wantError("0A000", r.fill(sql)); !strings.Contains(refusal.Message, words) || refusal.Hint == "" {
		r.t.Fatalf("%s: got %q with the hint %q, want %q and a hint", sql, refusal.Message, refusal.Hint, words)
	}
}

// shardsGive asks each shard directly.
func (r routingTest) shardsGive(first, second, sql string) {
	r.t.Helper()
	for shard, rows := range []string{first, second} {
		direct := connect(r.t, r.direct(shard, "app"))
		direct.want(r.fill(rows), r.fill(sql))
		direct.close()
	}
}

func TestRoutingReachesTheShardOfTheKey(t *testing.T) {
	r := newRoutingTest(t, 300_000)
	r.shardsGive("a1", "b1", "select name from users where id in ($a1, $b1)")
	r.gives("a1", "select name from users where id = $a1")
	r.gives("b1", "select name from users where id = ' +00$b1 '")
	r.gives("b1", "select name from public.users u where $b1.0 = u.id and 1=1")
	r.gives("0", "select count(*) from users where id = null")

	r.gives("", "insert into orders values ('$b1', 1, 'tea'), ('$b2', 1, 'jam')")
	r.gives("", "insert into orders select id, 2, name from users where id = $b1")
	r.shardsGive("0", "3", "select count(*) from orders where tenant in ('$b1', '$b2')")
	r.gives("b1|tea\nb1|b1", "select name, item from users u join orders o on o.tenant = u.id::text where u.id = $b1 order by o.id")
	r.gives("a1|0", "select name, (select count(*) from orders where tenant = u.id::text) from users u where id = $a1")
	r.refuses("public.orders", "explain select from users u join orders o on o.id = u.id where u.id = $b1")
	r.refuses("notes is on the home shard", "explain select from users u join notes using (id) where u.id = $b1")
	r.refuses("does not confine the sharded table public.users", "explain select count(*) from users")
}

func TestRoutingReadsParametersInTextAndBinary(t *testing.T) {
	r := newRoutingTest(t, 301_000)
	w := dial(t, r.endpoint())
	for _, name := range []string{"a1", "b1"} {
		text := r.fill("$" + name)
		r.exec("insert into orders values ($1, 1, $2)", text, name)
		id, err := strconv.ParseUint(text, 10, 32)
		rig.Must(t, err)
		const byID, byIDs = "select name from users where id = $1", "select name from users where id = any($1)"
		const byTenant = "select item as name from orders where tenant = $1"
		for _, c := range []struct {
			sql    string
			oid    uint32
			format int16
			value  []byte
		}{
			{byID, 0, 0, []byte("0" + text)},
			{byID, 1700, 0, []byte(text + ".00")},
			{byID, 0, 1, binary.BigEndian.AppendUint64(nil, id)},
			{byID, 23, 1, binary.BigEndian.AppendUint32(nil, uint32(id))},
			{byIDs, 0, 0, []byte(`{"` + text + `", NULL}`)},
			{byTenant, 0, 0, []byte(text)},
			{byTenant, 1043, 1, []byte(text)},
		} {
			rig.Must(t, differ(fmt.Sprintf("%+v", c), w.ask(
				&pgproto3.Parse{Query: c.sql, ParameterOIDs: []uint32{c.oid}},
				&pgproto3.Bind{ParameterFormatCodes: []int16{c.format}, Parameters: [][]byte{c.value}},
				&pgproto3.Execute{}, &pgproto3.Sync{},
			), "ParseComplete BindComplete Row("+name+") Complete(SELECT 1) Ready(I)"))
		}
		r.want(name, byIDs, []int64{int64(id)}) // one named statement for both shards, with a binary array
	}
}

func TestRoutingNeverAnswersFromOneOfSeveralShards(t *testing.T) {
	r := newRoutingTest(t, 302_000)
	r.gives("b1\nb2", "select name from users where id in ($b1, $b2) order by name")
	r.gives("a1\nb1", "select name from users where id in ($a1, $b1) order by name")
	r.want("a1\nb1", "select name from users where id = any($1) order by name", r.fill("{$b1,$a1}"))
	r.gives("", "update users set visits = 1 where id = $b1 or id = $a1")
	r.shardsGive("1", "1", "select sum(visits) from users where id in ($a1, $b1, $b2)")

	r.gives("", "begin; update users set visits = 2 where id = $b1; update users set visits = 2 where id = $a1")
	r.refuses("its keys are on", "explain select name from users where id in ($a1, $b1)")
	r.wantError("25P02", "select 1")
	r.exec("commit")
	r.shardsGive("1", "1", "select sum(visits) from users where id in ($a1, $b1, $b2)")
}

func TestRoutingLetsAnUpdateRepeatItsKey(t *testing.T) {
	r := newRoutingTest(t, 303_000)
	const save = "update users set id = $1, name = 'saved' where id = $2 returning name"
	r.want("saved", save, r.fill("$b1"), r.fill("$b1"))
	r.wantError("23505", save, r.fill("$a1"), r.fill("$b2"))
	r.refuses("shard key", "update users set id = default where id = $b2")
	r.shardsGive("a1", "saved\nb2", "select name from users where id in ($a1, $b1, $b2) order by id")
}

func TestRoutingFollowsOverrides(t *testing.T) {
	r := newRoutingTest(t, 304_000)
	const both = "select name from users where id between $a1 and $a1 or id between $b1 and $b1 order by 1"
	r.gives("a1\nb1", both)
	r.gives("b1", "/* ringside: key=$b2 */ "+both)
	r.gives("a1", both+" /* ringside: shard=s1 */")
	r.gives("b1", "/* ringside: shard=s2 */ "+both)
	r.wantError("42704", "/* ringside: shard=s9 */ select 1")
	r.wantError("42601", "/* ringside: shrad=s2 */ select 1")

	r.gives("", "begin /* ringside: key=$b1 */")
	r.gives("b1", both)
	r.exec("commit")
	r.gives("a1\nb1", both)

	second := routingTest{r.cluster, connect(t, dsn(r.First().Postgres, "app", "app/s2")), r.ids}
	second.want("b1", r.fill(both))
	second.want("a1", r.fill("/* ringside: key=$a1 */ "+both))

	// An override cannot put a row on the wrong shard.
	r.gives("", "delete from users where id = $a2")
	misplaced := r.fill("/* ringside: shard=s2 */ insert into users values ($a2)")
	r.tryForms(r.client, misplaced)
	if _, err := r.client.try(misplaced); sqlState(err) == "" {
		t.Errorf("an insert on the wrong shard gave %v", err)
	}
	r.shardsGive("", "", "select id from users where id = $a2")
}

func TestExplainRoute(t *testing.T) {
	r := newRoutingTest(t, 305_000)
	r.gives("s2|$b1, $b2|by public.users.id", "explain (route) delete from users where id in ($b2, $b1)")
	r.gives("b1", "select name from users where id = $b1")
	r.gives("s1|NULL|notes is on the home shard", "explain (route) select * from notes")
	r.gives("s2|$b1|the client names the key", "/* ringside: key=$b1 */ explain (route) select * from users")
	r.want(r.fill("s2|$b1|by public.users.id"), "explain (route) select * from users where id = $1", r.fill("$b1"))
	r.gives("s1, s2|NULL|scattered and merged", "explain (route) select * from users")
	r.gives("s1, s2|NULL|scattered, and gathered on the home shard", "explain (route) insert into notes select id, name from users")
	const refused = "explain (route) select query_to_xml('table users', true, true, '')"
	if row := r.exec(refused); !strings.HasPrefix(row, "NULL|NULL|") || !strings.Contains(row, "several shards") {
		t.Errorf("a statement that would be refused is explained as %q", row)
	}
	rig.Must(t, differ("the columns", dial(t, r.endpoint()).query("explain (route) select 1"),
		"Columns(shard:25,keys:25,reason:25) Row(s1|NULL|it uses no user table) Complete(EXPLAIN) Ready(I)"))
	if plan := r.exec(r.fill("explain analyze select * from users where id = $b1")); !strings.Contains(plan, "rows=1") {
		t.Errorf("EXPLAIN ANALYZE has not found the row:\n%s", plan)
	}
}

func TestRoutingHoldsATransactionBackUntilItsFirstKey(t *testing.T) {
	r := newRoutingTest(t, 306_000)
	for _, sql := range []string{
		"begin", "set transaction isolation level repeatable read", "set local app.before = 'set'", "savepoint early",
		"set local app.after = 'set'",
	} {
		r.exec(sql)
	}
	r.want("set", "select set_config('app.called', $1, true)", "set")
	r.want("1", "select count(*) from pg_class where oid = 'users'::regclass") // as Rails does
	const settings = "select current_setting('transaction_isolation'), current_setting('app.before')," +
		" current_setting('app.after'), current_setting('app.called'), visits from users where id = $b1"
	r.gives("", "update users set visits = 1 where id = $b1")
	r.gives("repeatable read|set|set|set|1", settings)
	r.exec("rollback to early")
	r.gives("repeatable read|set|||0", settings)
	r.want("1", "select count(*) from pg_class where oid = 'users'::regclass")
	r.gives("", "update users set visits = 2 where id = $b1")
	r.exec("commit")
	r.shardsGive("", "2", "select visits from users where id = $b1")
}

func TestRoutingKeepsACursorOnItsShard(t *testing.T) {
	r := newRoutingTest(t, 307_000)
	r.gives("", "begin; declare c cursor for select name from users where id = $b1 for update")
	r.want("b1", "fetch c")
	r.exec("update users set name = 'current' where current of c; commit")
	r.gives("", "declare held cursor with hold for select name from users where id = $b1")
	r.gives("a1", "select name from users where id = $a1")
	r.want("current", "fetch held")
	r.exec("close held")
}

func TestRoutingSeesThroughNamesAndDefinitions(t *testing.T) {
	r := newRoutingTest(t, 308_000)
	r.exec(`create schema routing_names;
		create table routing_names.users (id bigint, name text);
		create view routing_names.everyone as select * from public.users;
		create function routing_names.headcount() returns bigint language sql as 'select count(*) from public.users'`)
	t.Cleanup(func() { r.exec("rollback; reset search_path; drop schema routing_names cascade") })

	// The other sidecar has had no time to notice them.
	other := routingTest{r.cluster, connect(t, dsn(r.Sidecars[1].Postgres, "app", "app")), r.ids}
	other.gives("2", "select count(*) from routing_names.everyone where id in ($a1, $b1)")
	other.refuses("headcount", "select routing_names.headcount()")

	r.exec("set search_path = routing_names, public")
	r.gives("", "insert into users values ($b1, 'at home')")
	r.shardsGive("at home", "", "select name from routing_names.users")
	r.exec("begin; set local search_path = public")
	r.gives("b1", "select name from users where id = $b1")
	r.exec("commit")
	r.gives("at home", "select name from users where id = $b1")

	r.exec("begin; create view uncommitted as select * from public.users")
	r.wantError("0A000", "select count(*) from uncommitted")
}

func TestDDLRunsOnEveryShard(t *testing.T) {
	r := newRoutingTest(t, 309_000)
	const columns = "select count(*) from pg_attribute where attrelid = to_regclass('routing_ddl') and attnum > 0"
	r.exec("create table routing_ddl (id bigint)")
	t.Cleanup(func() { r.exec("rollback; drop table if exists routing_ddl, routing_copy") })
	r.shardsGive("1", "1", columns)
	r.exec("begin; alter table routing_ddl add a int; insert into routing_ddl values (1); rollback")
	r.shardsGive("1", "1", columns)
	r.exec("begin; alter table routing_ddl add a int; insert into routing_ddl values (1); commit")
	r.shardsGive("2", "2", columns)
	r.shardsGive("1", "0", "select count(*) from routing_ddl")

	// What only the home shard has can still be altered and dropped.
	r.exec("create table routing_copy as table routing_ddl")
	r.exec("create temp table routing_temporary (id int)")
	r.exec("create index on routing_temporary (id); alter table routing_copy add b int; drop table routing_temporary")

	r.exec("/* ringside: shard=s2 */ alter table routing_ddl add b int")
	refusal := r.wantError("42701", "alter table routing_ddl add b int")
	if !strings.HasPrefix(refusal.Message, "shard s2: ") || refusal.Detail != "No shard has been changed." {
		t.Errorf("DDL that failed on s2 says %q and %q", refusal.Message, refusal.Detail)
	}
	r.shardsGive("2", "3", columns)

	// VACUUM stands for all that cannot run in a transaction.
	r.exec("/* ringside: shard=s1 */ alter table routing_ddl add c int")
	r.exec("vacuum analyze routing_ddl (a)")
	refusal = r.wantError("42703", "vacuum analyze routing_ddl (c)")
	if !strings.HasPrefix(refusal.Message, "shard s2: ") || !strings.Contains(refusal.Detail, "on s1 only") || refusal.Hint == "" {
		t.Errorf("DDL that failed on s2 alone says %q, %q and %q", refusal.Message, refusal.Detail, refusal.Hint)
	}
}

func TestDDLOnATemporaryTableSparesItsNamesake(t *testing.T) {
	r := newRoutingTest(t, 310_000)
	r.exec("create table routing_namesake (id int)")
	t.Cleanup(func() { r.exec("rollback; discard temp; drop table public.routing_namesake") })
	r.exec("/* ringside: shard=s2 */ insert into routing_namesake values (1)")

	r.exec("create temp table routing_namesake (id int)")
	r.refuses("both temporary and permanent", "truncate routing_namesake, public.routing_namesake")
	r.exec("truncate routing_namesake")
	r.exec("vacuum routing_namesake")
	r.exec("drop table routing_namesake")
	r.exec("begin; create temp table routing_namesake (id int); drop table routing_namesake; commit")
	r.shardsGive("0", "1", "select count(*) from routing_namesake")
	r.refuses("would hide", "create temp table users (id int)")
}

func TestAPermanentTableIsCreatedEverywhereBesideATemporaryOne(t *testing.T) {
	r := newRoutingTest(t, 311_000)
	r.exec("create temp table routing_beside (id int)")
	r.refuses("both temporary and permanent", "create table routing_beside (like routing_beside)")
	r.exec("create table routing_beside (id int)")
	t.Cleanup(func() { r.exec("rollback; discard temp; drop table routing_beside") })
	r.shardsGive("0", "0", "select count(*) from routing_beside")
}

func TestATemporaryTableThatHidesAShardedOneLeadsToNoOtherShard(t *testing.T) {
	r := newRoutingTest(t, 312_000)
	r.exec("create temp table routing_hider (id bigint, name text)")
	t.Cleanup(func() { r.exec("rollback; discard temp") })
	r.exec("alter table routing_hider rename to users")
	r.refuses("hides the sharded table public.users", "delete from users where id = $b1")
	r.refuses("hides the sharded table public.users", "select from users where id = $a1")
	r.gives("b1", "select name from public.users where id = $b1")
	r.gives("0", "select count(*) from pg_temp.users")
	r.exec("drop table users")
	r.gives("b1", "select name from users where id = $b1")
}

func TestATriggerWritesNoHomeTableOnAnotherShard(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, sharded: map[string]string{"accounts": "aid"},
		schema: `create table accounts (aid int primary key, balance int)`})
	rig.Soak(t)
	c.everyForm = true
	r := routingTest{cluster: c, client: connect(t, c.endpoint()), ids: strings.NewReplacer()}
	id := c.keysOn(1, 1, 1)[0]
	r.exec("insert into accounts values ($1, 0)", id)
	const trigger = `create table audit (aid int);
create function audit() returns trigger language plpgsql as 'begin insert into audit values (new.aid); return new; end';
create trigger audit after update on accounts for each row execute function audit()`
	r.refuses("the migration cannot commit", trigger)
	for shard := range c.shards {
		connect(t, c.direct(shard, "app")).exec(trigger)
	}
	r.exec("do $$ begin end $$") // the sidecar reads the catalogs after it, since it may have run DDL
	update := fmt.Sprintf("update accounts set balance = 1 where aid = %d", id)
	r.refuses("may use the home table public.audit", update)
	r.exec("alter table accounts disable trigger audit")
	r.exec(update)
	r.shardsGive("0", "0", "select count(*) from audit")
}
