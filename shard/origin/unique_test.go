package origin

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

const (
	peopleTable = `create domain score as numeric(5, 2);
create table people (k int primary key, email text unique, name text, score score unique);
insert into people values (1, 'taken', 'ann', 1.25)`
	// wholeShare is the bitmap of all vnodes.
	wholeShare = `decode(repeat('ff', 8192), 'hex')`
	// passed is what the short way answers to a probe.
	passed = "{}"
	// scramble hides a duplicate from a trial that runs it.
	scramble = `create function scramble() returns trigger language plpgsql as 'begin new.email := null; return new; end';
create trigger scramble before insert on people for each row execute function scramble()`
)

// uniqueShard has the table people, and one session in which it is probed or written.
type uniqueShard struct {
	*reporting
	s *reportingSession
}

func newUniqueShard(t *testing.T) uniqueShard {
	f := &reporting{guest: newGuest(t, rig.Postgres(t), peopleTable)}
	f.shardBy("people", "k")
	f.exec(`select ringside.put_unique_trigger('people'), ringside.summarize()`)
	return uniqueShard{f, f.session(f.SuperuserDSN)}
}

// parameterGrants serializes the changes of a server's one row for the rights on a parameter.
var parameterGrants sync.Mutex

// mayMute lets ringside's role try rows in a table that has a BEFORE trigger.
func (u uniqueShard) mayMute(t *testing.T) {
	admin := rig.Connect(t, u.SuperuserDSN)
	change := func(sql string) {
		parameterGrants.Lock()
		defer parameterGrants.Unlock()
		_, err := admin.Exec(context.Background(), sql+u.Owner)
		rig.Must(t, err)
	}
	change("grant set on parameter session_replication_role to ")
	t.Cleanup(func() { change("revoke set on parameter session_replication_role from ") })
}

func uniqueCallSQL(request string) string {
	return fmt.Sprintf(`select convert_from(ringside.unique_call('', %s, '%s'), 'UTF8')`, wholeShare, request)
}

// probeSQL asks about the row with the key 2 and these further values, as a sidecar does in its own session.
func probeSQL(values string) string {
	return uniqueCallSQL(`{"aside": true, "op": "probe", "wait": 60000, "batches": [{"table": "public.people",
"root": "public.people", "columns": ["k", "email", "name", "score"], "rows": [["2", ` + values + `]]}]}`)
}

func (u uniqueShard) probe(values string) string { return string(u.s.run(probeSQL(values))[0]) }

// watchedSQL is a statement and the take that follows it. scope is more members of ringside.unique_scope.
func watchedSQL(scope, statement string) string {
	return fmt.Sprintf(`do $$ begin perform ringside.watch_unique('{"mode": "note"%s}'); %s; end $$; %s`,
		scope, statement, uniqueCallSQL(`{"op": "take"`+scope+`}`))
}

// takes reports whether a statement gives the sidecar a row to probe. It undoes the statement.
func (u uniqueShard) takes(scope, statement string) bool {
	defer u.s.rollback()
	return strings.Contains(string(u.s.run("begin;" + watchedSQL(scope, statement))[0]), `"rows"`)
}

// After its first use in a session, a usual table needs no look at its indexes, and no planning of its trial.
func TestAUsualTableTakesTheShortWay(t *testing.T) {
	t.Parallel()
	u := newUniqueShard(t)
	const fresh = `"new", "bob", null`
	for _, c := range []struct{ name, sql, want string }{
		{"a probe", probeSQL(fresh), "0 0 0 0"},
		{"an insert", watchedSQL("", `insert into people values (2, 'new')`), "0 0 0 0"},
		{"a new value", watchedSQL("", `update people set email = 'new'`), "0 0 0 0"},
		{"an unchanged value", watchedSQL("", `update people set email = 'taken', name = 'bob'`), "0 0 0 0"},
		{"two rows", watchedSQL("", `insert into people values (2, 'a'), (3, 'b')`), "1 0 1 1"},
		{"a client's session", strings.Replace(probeSQL(fresh), `"aside": true,`, "", 1), "1 1 0 1"},
	} {
		u.s.run("begin;" + c.sql)
		u.s.rollback()
		if got := u.s.calls(c.sql, "unique_indexes", "try_rows", "take_rows", "share_of"); got != c.want {
			t.Errorf("%s: the general way's functions were called %s times, want %s", c.name, got, c.want)
		}
		u.s.rollback()
	}
	const plans = `select string_agg(generic_plans || ' ' || custom_plans, ', ') from pg_prepared_statements`
	if got := string(u.s.run(plans)[0]); got != "2 0" {
		t.Errorf("two probes have used these generic and custom plans: %s", got)
	}
	if u.takes("", `update people set email = 'taken', name = 'bob'`) || !u.takes("", `update people set email = 'new'`) {
		t.Error("exactly the changed value must be probed")
	}
}

// Both ways give the sidecar the same batch.
func TestTheShortTakeEqualsTheGeneralOne(t *testing.T) {
	t.Parallel()
	u := newUniqueShard(t)
	u.exec(`alter table people add id bigserial unique, add twice int generated always as (2 * k) stored, drop name`)
	write := watchedSQL("", `insert into people (k, email, id) values (2, 'it''s "é"', 70)`)
	var batches []string
	for _, level := range []string{"read committed", "repeatable read"} {
		batches = append(batches, string(u.s.run("begin isolation level " + level + ";" + write + "::jsonb->'batches'")[0]))
		u.s.rollback()
	}
	if batches[0] != batches[1] || !strings.Contains(batches[0], `"highest": {"id": 70}`) {
		t.Errorf("the short way takes\n%s, and the general one\n%s", batches[0], batches[1])
	}
}

// Guards P10: a session that has the trial prepared finds a duplicate after any direct DDL.
func TestAPreparedProbeFollowsDirectDDL(t *testing.T) {
	t.Parallel()
	const sameEmail, sameName = `"taken", "bob", null`, `"new", "ann", null`
	for name, c := range map[string]struct{ ddl, duplicate string }{
		"none":               {`select`, sameEmail},
		"an index":           {`create unique index on people (name)`, sameName},
		"a concurrent index": {`create unique index concurrently on people (name)`, sameName},
		"a deferrable index": {`alter table people add unique (name) deferrable`, sameName},
		"a trigger":          {scramble, sameEmail},
		"a new column":       {`alter table people add extra int`, sameEmail},
		"a type":             {`alter table people alter score type int`, `"new", "bob", "1"`},
		"swapped columns": {`alter table people rename name to was; alter table people rename email to name;
			alter table people rename was to email`, `"new", "taken", null`},
		"a swapped type": {`alter domain score rename to exact; create domain score as numeric(5, 0);
			alter function ringside.end_trial cost 101 -- ends the trial's plan, and no other`, `"new", "bob", "1.25"`},
		"a swapped table": {`alter table people rename to former; create table people (like former including indexes);
			insert into people values (1, 'moved'); select ringside.guard_table('people', 'k')`, `"moved", "bob", null`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := newUniqueShard(t)
			u.mayMute(t)
			const fresh = `"other", "cy", null`
			if got := u.probe(fresh); got != passed {
				t.Fatalf("before the DDL, a new value gives %s", got)
			}
			u.exec(c.ddl)
			if got := u.probe(c.duplicate); !strings.Contains(got, `"constraint"`) {
				t.Errorf("the duplicate gives %s", got)
			}
			if got := u.probe(fresh); got != passed && got != `{"batch": 0, "violation": null}` {
				t.Errorf("a new value gives %s", got)
			}
			const trials = `select count(*) from pg_prepared_statements where name ~ ('people'::regclass::oid || '_')`
			if got := string(u.s.run(trials)[0]); got != "1" {
				t.Errorf("the session has %s prepared trials of the table", got)
			}
		})
	}
}

// Guards P10: a probe that has waited for a migration does not trust what it knew before.
func TestAPreparedProbeWaitsForAMigration(t *testing.T) {
	t.Parallel()
	u := newUniqueShard(t)
	u.mayMute(t)
	u.probe(`"new", "bob", null`)
	migration := rig.Connect(t, u.dsn)
	u.wantCode(migration, "begin;"+scramble, "")
	answer := u.s.Exec(t.Context(), probeSQL(`"taken", "bob", null`))
	rig.Await(t, "the probe's wait", func() bool {
		return u.text(`select count(*)::text from pg_locks where relation = 'people'::regclass and not granted`) == "1"
	})
	u.wantCode(migration, "commit", "")
	results, err := answer.ReadAll()
	rig.Must(t, err)
	if got := string(results[0].Rows[0][0]); !strings.Contains(got, "people_email_key") {
		t.Errorf("the duplicate gives %s", got)
	}
}

// Guards P10: the short way confirms the shard's share too, whatever the state of its summary.
func TestAPreparedProbeConfirmsTheShare(t *testing.T) {
	t.Parallel()
	u := newUniqueShard(t)
	for _, c := range []struct{ state, want string }{{"owned", passed}, {"frozen", passed}, {"moved", `{"moved"`}} {
		u.exec(`delete from ringside.part`)
		u.part(1, c.state, false, vnodeOf("1"))
		for _, summarized := range []bool{false, true} {
			if got := u.probe(`"new", "bob", null`); !strings.HasPrefix(got, c.want) {
				t.Errorf("a part is %s, and summarized: %v; the probe gives %s", c.state, summarized, got)
			}
			u.exec(`select ringside.summarize()`)
		}
	}
}

// Guards P10: a writer's session notes the values of an index that is newer than what it has kept.
func TestAWriterFollowsDirectDDL(t *testing.T) {
	t.Parallel()
	u := newUniqueShard(t)
	const rename, insert = `update people set name = 'bob'`, `insert into people values (2, 'new')`
	want := func(when string, taken bool, scope, statement string) {
		t.Helper()
		if got := u.takes(scope, statement); got != taken {
			t.Errorf("%s, %s gives a row to probe: %v", when, statement, got)
		}
	}
	const fresh = `, "fresh": ["public.people_email_key", "public.people_score_key"]`
	want("at first", false, "", rename)
	want("at first", false, fresh, insert)

	u.s.run(`begin isolation level repeatable read; select 1`)
	u.exec(`create unique index people_name on people (name)`)
	u.s.run(watchedSQL("", rename))
	u.s.rollback()
	want("after an old snapshot has missed the index", true, "", rename)
	want("with the index", true, fresh, insert)

	const except = `, "except": ["public.people_name"]`
	want("while the index holds for each shard", false, except, rename)
	u.exec(`alter index people_name rename to people_by_name`)
	want("under its new name", true, except, rename)

	u.s.run(`begin; drop index people_by_name;` + watchedSQL("", rename))
	u.s.rollback()
	want("after its removal was rolled back", true, "", rename)
}
