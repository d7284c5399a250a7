package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// These tests are of functions that a direct connection replaces by ones that change settings.

// defineFunction returns the DDL of a function that runs body, and returns true.
func defineFunction(signature, volatility, body string) string {
	return fmt.Sprintf("create or replace function %s returns bool %s language plpgsql as $$ begin %s; return true; end $$;",
		signature, volatility, body)
}

// Promise P3: the caller's session has another role or setting than the sidecar knows, and no cache learns from it.
func TestAReplacedFunctionShapesNoAnswerOfAnotherClient(t *testing.T) {
	t.Parallel()
	p := resultsPlan(1, 1)
	p.schema += "; create table secrets (id int primary key, open text); insert into secrets values (1, 'secret')"
	p.keyspaces = []string{cachedKeyspace("secrets", "{id:int}", "sharded: false")}
	c := start(t, p)
	const (
		becomesApp = "perform set_config('role', 'app', %t)"
		escapes    = "perform set_config('bytea_output', 'escape', %t)"
		denied     = "42501"
	)
	for _, volatility := range []string{"stable", "volatile"} {
		for _, change := range []struct{ name, role, body, read, want string }{
			{"a setting and a result", "none", escapes, "select raw as @ from assorted", `\x00ff`},
			{"the role and a result", "other", becomesApp, "select said as @ from assorted", denied},
			{"the role and a row", "other", becomesApp, "select open as @ from secrets where id = 1", denied},
		} {
			t.Run(volatility+"/"+change.name, func(t *testing.T) {
				direct, a := connect(t, c.direct(0, "app")), newResultReader(t, c.First(), "app")
				b := connect(t, c.endpoint())
				a.exec("grant select on spare to other")
				a.exec("set role " + change.role)
				b.exec("set role " + change.role)
				for i, round := range []struct {
					local bool
					steps string
				}{
					{false, "call, read"},
					{false, "begin, call, read, commit, read"},
					{false, "call, begin, select 1, read, commit"},
					{true, "begin, call, read, commit, read"},
				} {
					direct.exec(defineFunction("replaced()", volatility, "null"))
					a.exec("reset all; reset role; comment on function replaced is ''; set role " + change.role)
					a.hit("0", "select count(*) from spare")
					a.exec("select replaced()")

					direct.exec(defineFunction("replaced()", volatility, fmt.Sprintf(change.body, round.local)))
					read := strings.Replace(change.read, "@", fmt.Sprint(volatility, i), 1)
					statements := strings.NewReplacer("call", "select replaced()", "read", read)
					for step := range strings.SplitSeq(round.steps, ", ") {
						// The caller may have the new role or the old one.
						if _, err := a.try(statements.Replace(step)); err != nil && sqlState(err) != denied {
							t.Fatalf("%s: %v", step, err)
						}
					}
					if rows, err := b.try(read); rows+sqlState(err) != change.want {
						t.Errorf("after %+v, another client gets %q and %v, want %s", round, rows, err, change.want)
					}
				}
			})
		}
	}

	t.Run("a caller's misses fill the cache", func(t *testing.T) {
		a := newResultReader(t, c.First(), "app")
		a.exec(defineFunction("harmless()", "stable", "null"))
		a.exec("select harmless()")
		a.hit("1", "select id as alone from assorted")
		a.exec("select harmless()")
		a.exec("begin")
		a.exec("select count(*) from unlisted")
		a.hit("1", "select id as in_block from assorted")
	})
}

// Promise P3: a session carries nothing to its next client, however the statement has reached the function.
func TestAReplacedFunctionLeavesNothingForTheNextClient(t *testing.T) {
	c := fewSessions(t)
	newCrowd(c, 1)
	direct, a, b := connect(t, c.direct(0, "app")), connect(t, c.endpoint()), connect(t, c.endpoint())
	define := func(body string) string {
		return defineFunction("hidden.of_int(int)", "immutable", body) +
			defineFunction("of_row(hidden.plain)", "stable", body)
	}
	a.exec(`create schema hidden; create table hidden.plain as select 1 n;` + define("null") + `
		create operator @+@ (rightarg = int, function = hidden.of_int);
		create domain hidden.checked as int check (hidden.of_int(value));
		create table hidden.with_check (n int check (hidden.of_int(n)));
		create table hidden.with_default (n int, b bool default hidden.of_int(1));
		create table hidden.with_domain (n hidden.checked);
		create table hidden.with_index (n int); create index on hidden.with_index (hidden.of_int(n));
		create view hidden.calling as select hidden.of_int(1);
		grant usage on schema hidden to other; grant all on all tables in schema hidden to other`)
	defer a.exec("reset role; drop schema hidden cascade")
	const (
		setsZone = "perform set_config('timezone', 'Asia/Tokyo', false)"
		sets     = setsZone + ", set_config('work_mem', '7MB', false), set_config('role', 'other', false)"
		show     = "select current_user, current_setting('work_mem') = '7MB'"
	)
	replaceAndRun := func(body, sql string) {
		a.exec("reset all; reset role;" + define("null"))
		a.exec(sql)
		b.exec(show)
		direct.exec(define(body))
		a.exec(sql)
	}
	for _, sql := range []string{
		"select hidden.of_int(1)", "select @+@ 1", "select 1::hidden.checked", "select p.of_row from hidden.plain p",
		"table hidden.calling", "insert into hidden.with_check values (1)", "insert into hidden.with_default values (1)",
		"insert into hidden.with_domain values (1)", "insert into hidden.with_index values (1)",
	} {
		replaceAndRun(sets, sql)
		if got := b.exec(show); got != "app|f" {
			t.Errorf("after %s, the next client has %s", sql, got)
		}
	}

	// A server reads a literal when it parses, and the clients of a session share its prepared statements.
	// The role stays, since a change of it would make the server parse them again.
	const midnight = "select extract(epoch from timestamptz '2024-01-01')::int8 + $1"
	b.exec(midnight, 0) // its next run then sends no Parse
	replaceAndRun(setsZone, "select hidden.of_int(1)")
	a.exec(midnight, 0)
	b.want(direct.exec(midnight, 0), midnight, 0)
}

// The sidecar routes by the home shard's functions. Those of another shard may do more.
func TestSettingsFollowAFunctionThatDiffersOnOneShard(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2})
	direct, a, b := connect(t, c.direct(1, "app")), connect(t, c.endpoint()), connect(t, c.endpoint())
	key := c.keysOn(1, 1, 1)[0]
	away := fmt.Sprintf("/* ringside: key=%d */ ", key)
	define := func(body string) string {
		return defineFunction("as_stable()", "stable", body) + defineFunction("as_volatile()", "volatile", body)
	}
	a.exec(define("null") + `create function fire() returns trigger language plpgsql
		as $$ begin perform as_volatile(); return new; end $$;
		create trigger fire before update on users for each row execute function fire()`)
	a.exec("insert into users values ($1)", key)
	calls := []string{
		fmt.Sprint("select as_stable() from users where id = ", key),
		fmt.Sprint("select as_volatile() from users where id = ", key),
		fmt.Sprint("update users set visits = 1 where id = ", key),
	}
	const (
		sets = "perform set_config('app.tenant', '7', false), set_config('work_mem', '7MB', false)"
		show = "select coalesce(current_setting('app.tenant', true), ''), current_setting('work_mem') = '7MB'"
	)
	// follows reports whether the caller has the settings on the home shard. No other client may ever have them.
	follows := func(call string) error {
		a.exec("discard all")
		a.exec(call)
		b.want("|f", away+show)
		b.want("|f", show)
		return differ(call, a.exec("/* ringside: shard=s1 */"+show), "7|t")
	}
	for _, call := range calls {
		a.exec(call)
	}

	direct.exec(define(sets))
	rig.Eventually(t, func() error { return follows(calls[0]) }) // the delay of direct DDL
	for _, call := range calls {
		for _, form := range []string{call, call, "begin;" + call + "; select from notes; commit"} {
			if err := follows(form); err != nil {
				t.Error(err)
			}
		}
		a.exec("discard all")
		a.want("7|t", "begin;"+call+";"+show+" from (select count(*) from notes) n")
		a.exec("rollback")
	}

	// DDL through the port counts at once.
	a.exec("/* ringside: shard=s2 */" + defineFunction("as_volatile()", "volatile", "perform pg_advisory_lock(7)"))
	for range 2 {
		a.exec(calls[1])
		b.want("f", away+"select pg_try_advisory_xact_lock(7)")
		a.exec("discard all")
	}
	a.exec("/* ringside: shard=s2 */" + defineFunction("as_stable()", "stable", "perform set_config('app.user', '8', false)"))
	a.exec(calls[0])
	a.want("8", "/* ringside: shard=s1 */ select current_setting('app.user', true)")
}
