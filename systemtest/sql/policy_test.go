package sql

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// blocked is a home table. The others are sharded.
const policySchema = `
create table acct (id bigint primary key, name text);
create table item (acct bigint, peer bigint, primary key (acct, peer));
create table blocked (id bigint primary key);
create function is_blocked(bigint) returns bool stable language sql as 'select $1 in (table blocked)';
create function is_listed(bigint, text) returns bool stable language plpgsql as
	$$declare b bool; begin execute format('select $1 in (table %I)', $2) into b using $1; return b; end$$;
create function has_item(bigint) returns bool stable language sql as 'select $1 in (select acct from item)';
create operator !!! (function = is_blocked, rightarg = bigint);
create function by_operator(bigint) returns bool stable language sql as 'select !!! $1';
create view blocked_ids as select n from generate_series(1::bigint, 100) n where !!! n;
create view as_client with (security_invoker) as table acct;
create view as_owner as table acct;
grant all on all tables in schema public to other`

// P10: a policy that reads rows of another shard never shows a row that one server would hide.
func TestPoliciesAreRightOrRefused(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, defaultLimits: true,
		schema: policySchema, sharded: map[string]string{"acct": "id", "item": "acct"},
	})
	rig.Soak(t)
	c.everyForm = true
	ids := strings.NewReplacer("$a", fmt.Sprint(c.keysOn(0, 1, 1)[0]), "$b", fmt.Sprint(c.keysOn(1, 1, 1)[0]))
	owner := routingTest{cluster: c, client: connect(t, c.endpoint()), ids: ids}
	other := routingTest{cluster: c, client: connect(t, dsn(c.First().Postgres, "other", "app")), ids: ids}
	owner.gives("", `insert into acct values ($a, 'a'), ($b, 'b'); insert into item values ($a, $b);
		insert into blocked values ($b)`)
	owner.exec("alter table acct enable row level security; create policy p on acct using (true)")
	const refusal = "the policy p of public.acct"

	// A policy counts in the transaction that makes it, and on every sidecar once that is acknowledged.
	const hide, show = "alter policy p on acct using (not is_blocked(id)); ", "alter policy p on acct using (true); "
	const read = "set local role other; select name from acct where id = $b; reset role; "
	owner.refuses(refusal, hide+read)
	inBlock := owner.client // the other forms need a second connection, which would wait for the table's lock
	inBlock.exec(ids.Replace("begin; " + hide + "savepoint s; " + show + read + "rollback to s"))
	inBlock.wantError("0A000", ids.Replace(read))
	inBlock.exec(`rollback; begin; alter policy p on acct using (not exists (select from item i where i.acct = acct.id));
		set local role other`)
	inBlock.want("b", ids.Replace("select name from acct where id = $b"))
	inBlock.exec("rollback")
	elsewhere := routingTest{cluster: c, client: connect(t, dsn(c.Sidecars[1].Postgres, "other", "app")), ids: ids}
	for range 3 {
		owner.exec(hide)
		elsewhere.refuses(refusal, "select name from acct where id = $b")
		owner.exec(show)
		elsewhere.gives("b", "select name from acct where id = $b")
	}

	// It counts for a statement that has waited for the migration's lock. The table's owner is served then too.
	owner.exec("alter policy p on acct using (name <> 'b')")
	owner.exec("begin; " + hide)
	var waiting sync.WaitGroup
	for reader, want := range map[*client]string{
		other.client: refusal, elsewhere.client: refusal,
		connect(t, dsn(c.Sidecars[1].Postgres, "app", "app")): "b <nil>",
	} {
		waiting.Go(func() {
			got := fmt.Sprintln(reader.try(ids.Replace("select name from acct where id = $b")))
			if !strings.Contains(got, want) {
				t.Errorf("a statement that has waited for the migration: got %q, want %q", got, want)
			}
		})
	}
	connect(t, c.direct(1, "app")).
		await("3", "select count(*) from pg_locks where relation = 'acct'::regclass and not granted")
	owner.exec("commit")
	waiting.Wait()

	for _, hidesB := range []string{
		"not exists (select from item where peer = acct.id)",
		"not is_blocked(id)",
		"not is_listed(id, 'blocked')",
		"not (!!! id)",
		"not by_operator(id)",
		"id not in (table blocked_ids)",
		"id not in (table blocked)",
	} {
		owner.exec("alter policy p on acct using (" + hidesB + ")")
		for _, sql := range []string{
			"select name from acct where id = $b",
			"select name from acct",
			"select name from as_client where id = $b /* ringside: key=$b */",
			"select name from acct /* ringside: shard=s2 */",
			"update acct set name = 'x' where id = $b returning name",
			"delete from acct returning name",
			"insert into acct values ($b, 'x') on conflict (id) do update set name = 'x'",
			"copy acct to stdout",
		} {
			other.refuses(refusal, sql)
		}
		other.wantError("0A000", "select name from acct where id = $1", other.fill("$b"))
		// No policy applies to the table's owner.
		owner.gives("b", "select name from acct where id = $b")
		other.gives("b", "select name from as_owner where id = $b /* ringside: key=$b */")
	}
	other.gives("a", "select name from acct where id = $a") // its shard has the home table
	owner.refuses(refusal, "set local role other; select name from acct where id = $b")
	if status := c.First().Page("/status"); !strings.Contains(status, refusal) {
		t.Errorf("the status does not name the policy: %s", status)
	}

	showsOnlyA := func() {
		t.Helper()
		other.gives("a", "select name from acct where id = $a")
		other.gives("", "select name from acct where id = $b")
	}
	for _, local := range []string{"exists (select from item where item.acct = acct.id)", "id in (select acct from item)"} {
		owner.exec("alter policy p on acct using (" + local + ")")
		showsOnlyA()
	}
	owner.exec("create policy q on acct as restrictive to batch using (not is_blocked(id))")
	showsOnlyA()

	owner.exec("alter policy p on acct using (has_item(id))")
	for _, object := range []string{"policy p on acct", "function has_item"} {
		other.refuses(refusal, "select name from acct where id = $b")
		owner.exec("comment on " + object + " is 'ringside: local'")
		showsOnlyA()
		owner.exec("comment on " + object + " is null")
	}
	owner.exec("alter table acct force row level security")
	owner.refuses(refusal, "select name from acct where id = $b")
}
