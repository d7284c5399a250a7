package sql

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard/origin"
)

// A plain write skips the guard, and commits behind checks that are prepared. These tests change the schema, the owner
// of the rows or the ring before each statement that a shard is sent for one.

// plainTables has items, a sharded table that is not cached. stray writes one of its rows that belongs on s1.
const plainTables = `
create table items (tenant bigint, n bigint, memo text, primary key (tenant, n));
create table foreign_key (tenant bigint); comment on table foreign_key is 'has a shard key of s1';
create function stray() returns text language sql as $$
	insert into items select tenant, 0, '' from foreign_key where not exists (select from items where n = 0)
	and current_setting('test.strayed', true) is distinct from 'on' and set_config('test.strayed', 'on', true) = 'on'
	returning memo $$;
create function strays() returns trigger language plpgsql as 'begin perform stray(); return new; end';
create function rekeys() returns trigger language plpgsql as
	'begin new.tenant := (select tenant from foreign_key); return new; end';
create function renames_all() returns trigger language plpgsql as
	'begin update users set name = new.name where id <> new.id; return new; end';
create table marks (tenant bigint, n bigint, primary key (tenant, n));
create table epochs (n int);
create table last_view (name text); insert into last_view values ('0/0/0')`

// plainRig has one client, whose key is on s2 unless a move has taken it away.
type plainRig struct {
	*cluster
	*interposer
	app    *client
	key    int64
	other  int64 // another user on s2
	serial int   // of the writes
}

func startPlain(t *testing.T) *plainRig {
	p := &interposer{}
	c := start(t, plan{
		shards: 2, schema: plainTables, sharded: map[string]string{"items": "tenant", "marks": "tenant"}, tap: p.tap,
		config: "invalidation: off", // the WAL reader would mend what a commit has left stale
	})
	keys := c.keysOn(1, 1, 2)
	r := &plainRig{cluster: c, interposer: p, app: connect(t, c.endpoint()), key: keys[0], other: keys[1]}
	c.admin(1, fmt.Sprintf("insert into public.foreign_key values (%d)", c.keysOn(0, 1, 1)[0]))
	r.app.exec("insert into users (id, name) values ($1, '0'), ($2, '0')", r.key, r.other)
	r.app.exec("insert into orders values ($1, 1, '0')", fmt.Sprint(r.key))
	return r
}

// in returns the rig for a subtest.
func (r *plainRig) in(t *testing.T) *plainRig {
	r.cluster, r.app = r.handle(t), connect(t, r.endpoint())
	return r
}

// A plainForm is the statements of a transaction. KEY stands for the shard key, and SERIAL for a new number.
type plainForm []string

const (
	insertItem   = "insert into items values (KEY, SERIAL)"
	renameUser   = "update users set name = 'SERIAL' where id = KEY"
	renameOrders = "update orders set item = 'SERIAL' where tenant = 'KEY'" // whose keys only the trigger knows
)

var (
	itemAlone     = plainForm{insertItem}
	itemInBlock   = plainForm{"begin", insertItem, "select count(*) from items where tenant = KEY", "commit"}
	userAlone     = plainForm{renameUser}
	ordersAlone   = plainForm{renameOrders}
	ordersInBlock = plainForm{"begin", renameOrders, "commit"}
	bothInBlock   = plainForm{"begin", renameUser, "savepoint a", insertItem, "commit"}
)

// write runs a transaction, and returns its error.
func (r *plainRig) write(form plainForm) error {
	r.serial++
	values := strings.NewReplacer("KEY", fmt.Sprint(r.key), "SERIAL", fmt.Sprint(r.serial))
	for _, sql := range form {
		if _, err := r.app.try(values.Replace(sql)); err != nil {
			r.app.exec("rollback")
			return err
		}
	}
	return nil
}

// awaitPlain waits until a form goes the short way, and leaves the rows in the cache.
func (r *plainRig) awaitPlain(form plainForm) {
	r.Helper()
	r.app.exec(fmt.Sprintf("alter table epochs alter n set default %d", r.serial)) // the sidecar forgets its doubts
	r.awaitFenced(r.First(), fmt.Sprint(r.key))
	// The second write has all its statements prepared.
	for range 2 {
		rig.Await(r, "the write is plain", func() bool {
			before := r.First().Metric("ringside_sql_plain_commits_total")
			return r.write(form) == nil && r.First().Metric("ringside_sql_plain_commits_total") > before
		})
	}
	if stale := r.readCached(); stale != "" {
		r.Fatal(stale)
	}
}

// readCached reads the rows through the cache, and returns one that differs from its shard's, or "".
func (r *plainRig) readCached() (stale string) {
	for key, sql := range map[string]string{
		fmt.Sprint("user:", r.key):       fmt.Sprint("select name from users where id = ", r.key),
		fmt.Sprint("user:", r.other):     fmt.Sprint("select name from users where id = ", r.other),
		fmt.Sprintf("order:%d:1", r.key): fmt.Sprintf("select item from orders where tenant = '%d'", r.key),
	} {
		if cached, stored := r.First().Try("GET", key), r.app.exec(sql); cached != stored {
			stale = fmt.Sprintf("the cache has %q as %s, and the shard %q", cached, key, stored)
		}
	}
	return stale
}

// harm returns what is wrong after a transaction that has ended with err, or "".
func (r *plainRig) harm(form plainForm, err error) string {
	if state := sqlState(err); err != nil && state != "40001" && state != "0A000" {
		return "the error is " + err.Error()
	}
	for shard := range r.shards {
		const strays = `select count(*) from public.items i, lateral (select ringside.vnode(i.tenant::text) as n) v
where coalesce((select state from ringside.key_ownership where shard_key = i.tenant::text),
	(select state from ringside.ownership where vnode = v.n)) is distinct from 'owned'`
		if r.admin(shard, strays) != "0" {
			return "a row has strayed to " + r.shards[shard].Name
		}
	}
	if stale := r.readCached(); stale != "" {
		return stale
	}
	name := r.app.exec(fmt.Sprint("select name from users where id = ", r.key))
	items := r.app.exec(fmt.Sprintf("select count(*) from items where tenant = %d and n = %d", r.key, r.serial))
	if slices.Contains(form, insertItem) && (items == "1") != (err == nil) {
		return fmt.Sprintf("there are %s new items after %v", items, err)
	}
	if slices.Contains(form, renameUser) && (name == fmt.Sprint(r.serial)) != (err == nil) {
		return fmt.Sprintf("the name is %s after write %d and %v", name, r.serial, err)
	}
	return ""
}

// An upheaval is what happens during a transaction.
type upheaval struct {
	name string
	// begin returns when it has taken effect, or has to wait for the transaction. end waits for the rest.
	begin func(*plainRig) (end func())
	undo  string // on s2, directly
	forms []plainForm
	// blind takes the check out that the upheaval is about, on each shard.
	blind string
}

// tryEachPlace returns the first harm that the upheaval does before some statement of a form.
func (r *plainRig) tryEachPlace(u upheaval, form plainForm) string {
	for place := 0; ; place++ {
		r.awaitPlain(form)
		var end func()
		reached, proceed := make(chan struct{}), make(chan struct{})
		r.arm(place, func() {
			close(reached)
			<-proceed
		})
		written := make(chan error, 1)
		go func() { written <- r.write(form) }()
		select {
		case <-reached:
			func() {
				defer close(proceed)
				end = u.begin(r)
			}()
		case err := <-written:
			if r.disarm() || err != nil || place < 5 {
				r.Fatalf("%v has ended after %d statements with %v", form, place, err)
			}
			return ""
		}
		err := <-written
		end()
		harm := r.harm(form, err)
		if u.undo != "" {
			r.admin(1, "set search_path = public; set ringside.mover = on;"+u.undo+
				"; delete from items where tenant in (select tenant from foreign_key)")
		}
		if harm != "" {
			return fmt.Sprintf("before statement %d of %q: %s", place, form, harm)
		}
	}
}

// try also shows that the upheaval does harm without its check.
func (r *plainRig) try(u upheaval) {
	for _, form := range u.forms {
		if harm := r.tryEachPlace(u, form); harm != "" {
			r.Fatal(harm)
		}
	}
	for shard := range r.shards {
		const definitions = `select string_agg(pg_get_functiondef(oid), ';') || ';create or replace view ringside.held_view as '
|| pg_get_viewdef('ringside.held_view') from pg_proc
where proname in ('is_plain', 'rest_holder', 'name_rest', 'await_rest_holders')`
		defer r.admin(shard, r.admin(shard, definitions))
		r.admin(shard, u.blind)
	}
	// On a busy machine the sidecar may notice DDL and flush its rows before the test has read them.
	rig.Await(r, "harm without the check", func() bool { return r.tryEachPlace(u, u.forms[len(u.forms)-1]) != "" })
	r.app.exec("update users set name = '0'; update orders set item = '0'") // which mends the cache
}

const (
	allArePlain = `create or replace function ringside.is_plain(tbl regclass, assumed jsonb) returns boolean
language plpgsql as 'begin return true; end'; alter function ringside.is_plain_once immutable`
	viewLags = `create or replace view ringside.held_view as select name from public.last_view`
)

// directDDL runs on s2 alone, so that the sidecar never learns of it from the home shard's catalogs.
func directDDL(name, ddl, undo string, forms ...plainForm) upheaval {
	return upheaval{name: name, undo: undo, forms: forms, blind: allArePlain, begin: func(r *plainRig) (end func()) {
		owner, done := connect(r, r.direct(1, "app")), make(chan error, 1)
		waits := fmt.Sprintf("select count(*) from pg_locks where pid = %d and not granted", owner.PgConn().PID())
		go func() {
			_, err := owner.try(ddl)
			done <- err
		}()
		rig.Await(r, "the DDL has ended or waits", func() bool { return len(done) > 0 || r.admin(1, waits) != "0" })
		return func() {
			rig.Must(r, <-done)
			owner.close()
		}
	}}
}

// Promises P3 and P4.
func TestDirectDDLBeforeEachMessageOfAPlainWrite(t *testing.T) {
	t.Parallel()
	r := startPlain(t)
	const eachRow = " on items for each row execute function "
	const dropTrigger = "drop trigger x on items"
	report := r.admin(1, `select min(tgname::text) from pg_trigger where tgrelid = 'public.orders'::regclass
and tgname ~ '^ringside_report_'`)
	disable := "alter table orders disable trigger " + report
	enable := "alter table orders enable always trigger " + report
	for i, u := range []upheaval{
		directDDL("a trigger adds a row", "create trigger x after insert"+eachRow+"strays()", dropTrigger,
			itemAlone, itemInBlock),
		directDDL("a trigger changes another cached row", "create trigger x after update on users for each row "+
			"when (pg_trigger_depth() = 0) execute function renames_all()", "drop trigger x on users", bothInBlock, userAlone),
		directDDL("the report is disabled", disable, enable, ordersAlone, ordersInBlock),
		directDDL("a trigger changes the key", "create trigger x before insert"+eachRow+"rekeys()", dropTrigger,
			itemAlone, bothInBlock),
		directDDL("a deferred trigger", "create constraint trigger x after insert on items initially deferred "+
			"for each row execute function strays()", dropTrigger, itemInBlock, itemAlone),
		directDDL("a rule", "create rule x as on insert to items where new.n > 0 do also select stray()",
			"drop rule x on items", itemAlone, itemInBlock),
		directDDL("a default", "alter table items alter memo set default stray()",
			"alter table items alter memo drop default", itemAlone, itemInBlock),
		directDDL("a constraint", "alter table items add constraint x check (stray() is null or n >= 0) not valid",
			"alter table items drop constraint x", itemAlone, itemInBlock),
		directDDL("a policy", "create policy x on items using (true) with check (stray() is null or n >= 0); "+
			"alter table items enable row level security, force row level security",
			"drop policy x on items; alter table items disable row level security", itemAlone, itemInBlock),
		directDDL("the table is replaced", "alter table orders rename to former; "+
			"create table orders (like former including all); insert into orders select * from former",
			"truncate former; insert into former select * from orders; drop table orders; alter table former rename to orders",
			ordersAlone, ordersInBlock),
	} {
		t.Run(u.name, func(t *testing.T) {
			rig.SoakIf(t, i >= 2)
			r.in(t).try(u)
		})
	}
}

// shardOfKey returns the index of the shard that has the user's row.
func (r *plainRig) shardOfKey() int {
	if r.admin(0, fmt.Sprintf("select count(*) from public.users where id = %d", r.key)) == "1" {
		return 0
	}
	return 1
}

// holdsWritersLock reports whether a transaction of the client keeps cut-overs and changes of the ring waiting.
func (r *plainRig) holdsWritersLock(shard int) bool {
	return r.admin(shard, fmt.Sprintf(`select count(*) from pg_locks l join pg_stat_activity a using (pid)
where l.classid = %d and a.usename = 'app'`, origin.LockGlobal)) != "0"
}

// waitsForFenceSQL says that the rest has ended, and that its holder keeps a move from beginning.
const waitsForFenceSQL = `select ringside.rest_holder() is not null and not (` + restsSQL + `)`

// moveBy returns the beginning of a command that takes the key to the other shard.
func moveBy(command func(r *plainRig, to string) []string) func(*plainRig) func() {
	return func(r *plainRig) (end func()) {
		from := r.shardOfKey()
		wait := r.First().Begin(append(command(r, r.shards[1-from].Name), "--wait")...)
		source := connect(r, r.direct(from, "ringside"))
		rig.Await(r, "the key has left, or the move has to wait", func() bool {
			_, err := source.try(fmt.Sprintf("select ringside.serves_key(ringside.vnode('%d'), '%[1]d')", r.key))
			return sqlState(err) == "RS002" || r.holdsWritersLock(from) || source.exec(waitsForFenceSQL) == "t"
		})
		source.close()
		return func() { wait().Succeeds() }
	}
}

// Promise P4. Before its fence the transaction holds nothing, as one whose sidecar is paused, so the whole move passes.
// After it the move must wait.
func TestAMoveBeforeEachMessageOfAPlainWrite(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	move := moveBy(func(r *plainRig, to string) []string {
		vnode := ring.Vnode(fmt.Append(nil, r.key))
		return []string{"move", "start", "--vnodes", fmt.Sprintf("%d-%[1]d", vnode), "--to", to}
	})
	pin := moveBy(func(r *plainRig, to string) []string { return []string{"override", "set", fmt.Sprint(r.key), to} })
	for _, u := range []upheaval{
		{name: "a move", begin: move, blind: nobodyIsAwaited, forms: []plainForm{bothInBlock, itemAlone}},
		{name: "a pin", begin: pin, blind: restNeverEnds, forms: []plainForm{itemInBlock, itemAlone}},
	} {
		t.Run(u.name, func(t *testing.T) {
			t.Parallel()
			startPlain(t).try(u)
		})
	}
}

// Promise P3. Each change takes the user's entry to the other cache server.
func TestARingChangeBeforeEachMessageOfAPlainWrite(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r, weights := startPlain(t), []string{"0", "50"}
	r.First().MustRun("cache", "weight", "c1", weights[0], "--wait")
	r.try(upheaval{
		forms: []plainForm{userAlone, bothInBlock}, blind: viewLags,
		begin: func(r *plainRig) (end func()) {
			slices.Reverse(weights)
			r.admin(1, "update public.last_view set name = (select concat_ws('/', epoch, phase, previous) from ringside.view)")
			wait := r.First().Begin("cache", "weight", "c1", weights[0], "--wait")
			end = func() {
				wait().Succeeds()
				r.First().Try("GET", fmt.Sprint("user:", r.key))
			}
			if r.holdsWritersLock(1) {
				return end
			}
			end()
			return func() {}
		},
	})
}

// Promise P3, in the seconds for which no sidecar knows of the DDL.
func TestAPlainWriteEndsResultsWithoutTheirTrigger(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(1, 1))
	reader, writer := newResultReader(t, c.First(), "app"), connect(t, c.endpoint())
	writer.exec("update assorted set said = '0'; insert into spare values (0)")
	c.key("assorted", enrolment.Keying{Columns: "id"})
	for _, table := range []struct{ name, read, write string }{
		{"spare", "select n from spare", "update spare set n = %d"},
		{"assorted", "select said from assorted where id = 1", "update assorted set said = '%d' where id = 1"},
	} {
		for n, form := range []string{"%s", "begin; %s; commit"} {
			reader.hit(fmt.Sprint(n), table.read)
			c.admin(0, "alter table public."+table.name+" disable trigger user")
			for sql := range strings.SplitSeq(fmt.Sprintf(form, fmt.Sprintf(table.write, n+1)), "; ") {
				writer.exec(sql)
			}
			reader.want(fmt.Sprint(n+1), table.read)
		}
	}
}

func TestAClientCannotTurnTriggersOff(t *testing.T) {
	c := twoShards(t)
	app := connect(t, c.endpoint())
	for _, sql := range []string{
		"set ringside.loading = 1", "begin; set local ringside.loading = 1", `set "RingSide".Loading = 1`,
		"select set_config('ringside.loading', '1', true)", "set local ringside.endpoint = '0123456789abcdef'",
		"do $$ begin perform set_config('ringside.endpoint', 'x', true); end $$",
		"do $$ begin execute 'set local ringside.loading = 1'; end $$",
		"do $$ begin perform set_config('ringside.load_open', '', true); end $$",
		"create function f() returns int language sql set ringside.loading = 1 as 'select 1'",
		"update orders set item = set_config('ringside.loading', '1', true) where tenant = 'a'",
	} {
		app.wantError("42501", sql)
		app.exec("rollback")
	}
	app.wantError("42501", "select set_config($1, '1', true)", "ringside.loading")
}

// The guards of several tables are off together only for writes of tables that are plain. The sidecar does not know
// that marks has ceased to be so.
func TestTheGuardIsOnForATriggerBetweenPlainWrites(t *testing.T) {
	t.Parallel()
	r := startPlain(t)
	const mark = "insert into marks values (KEY, SERIAL + %d)"
	form := plainForm{"begin", fmt.Sprintf(mark, 0), insertItem, fmt.Sprintf(mark, 1000), "commit"}
	r.awaitPlain(form)
	connect(t, r.direct(1, "app")).exec(
		"create trigger x after insert on marks for each row when (new.n > 1000) execute function strays()")
	err := r.write(form)
	if harm := r.harm(form, err); harm != "" || sqlState(err) != "0A000" {
		t.Errorf("%v; %s", err, harm)
	}
}

// The guard is off only for plain writes, whatever follows them or is rolled back.
func TestTheGuardIsOnAgainAfterAPlainWrite(t *testing.T) {
	t.Parallel()
	r := startPlain(t)
	const stray = "/* ringside: shard=s2 */ select stray()"
	for _, between := range []plainForm{
		nil,
		{"savepoint a", "select 1", "rollback to a"},
		{"savepoint a", "update items set memo = '' where tenant = KEY", "rollback to a"},
		{"select count(*) from notes"},
		{"reset all"},
		{"insert into marks values (KEY, SERIAL)", "update items set memo = '' where tenant = KEY"},
	} {
		r.awaitPlain(itemInBlock)
		form := slices.Concat(plainForm{"begin", insertItem}, between, plainForm{stray, "commit"})
		err := r.write(form)
		if harm := r.harm(form, err); harm != "" || sqlState(err) != "0A000" {
			t.Errorf("%q: %v; %s", form, err, harm)
		}
	}
}
