package sql

import (
	"fmt"
	"testing"

	"ringside/internal/pgpool"
	"ringside/internal/rig"
)

// This file has the short tests that keep clients from each other's state, from hidden rows, and from what is
// ringside's. state_test.go, policy_test.go and dumprestore_test.go have more cases.

func TestASessionHasNothingOfItsLastClient(t *testing.T) {
	c := fewSessions(t)
	newCrowd(c, 1)
	a, b := connect(t, c.endpoint()), connect(t, c.endpoint())
	const show = "select current_user, current_setting('work_mem')"
	defaults := b.exec(show)
	for _, step := range []struct{ sql, want string }{
		{"set role other; set work_mem = '7MB'", "other|7MB"},
		{"reset role; reset work_mem", defaults},
	} {
		a.exec(step.sql)
		b.want(defaults, show)
		a.want(step.want, show)
	}

	a.exec(`create table locking (n int);
create function take_lock() returns trigger language plpgsql as $$ begin perform pg_advisory_lock(78); return new; end $$;
create trigger take_lock before insert on locking for each row execute function take_lock()`)
	defer a.exec("drop table locking; drop function take_lock")
	const locks = "select count(*) from pg_locks where locktype = 'advisory' and classid = 0 and pid = pg_backend_pid()"
	holder := connect(t, c.endpoint())
	holder.exec("insert into locking values (1)")
	holder.want("1", locks) // it keeps the only free session until it leaves
	holder.close()
	b.want("0", locks)
}

// Guards P10: another shard has no rows of a home table, so there the policy would hide nothing.
func TestAPolicyThatNeedsAnotherShardIsRefused(t *testing.T) {
	c := twoShards(t)
	id, owner := c.keysOn(1, 780_000, 1)[0], connect(t, c.endpoint())
	owner.exec(fmt.Sprintf("insert into users values (%[1]d); insert into notes values (%[1]d)", id))
	defer owner.exec(fmt.Sprintf("delete from users where id = %[1]d; delete from notes where id = %[1]d", id))
	owner.exec(`grant select on users, notes to other; alter table users enable row level security;
create policy unlisted on users using (id not in (select id from notes))`)
	defer owner.exec(`drop policy unlisted on users; alter table users disable row level security;
revoke select on users, notes from other`)

	const read = "select count(*) from users where id = $1"
	refusal := connect(t, dsn(c.Sidecars[1].Postgres, "other", "app")).wantError("0A000", read, id)
	rig.Must(t, containsAll("the refusal", refusal.Message, "the policy unlisted of public.users"))
	owner.want("1", read, id) // no policy applies to the table's owner
}

// The server would refuse this role too, so the test goes by the message.
func TestAClientCannotChangeRingsidesObjects(t *testing.T) {
	c := twoShards(t)
	for _, sql := range []string{
		"delete from ringside.catalog", "drop schema ringside cascade", "drop owned by ringside",
		"set search_path = ringside; delete from catalog",
	} {
		refusal := connect(t, c.endpoint()).wantError("42501", sql)
		rig.Must(t, containsAll(sql, refusal.Message, "it belongs to ringside"))
	}
}

const homeSession = "select pg_backend_pid() from (select count(*) from notes) n"

var slotOfSession = fmt.Sprintf(
	"select objid from pg_locks where locktype = 'advisory' and classid = %d and granted and pid = $1", pgpool.LockSlot)

// Guards P6: a session without its slot would not count against the shard's budget.
func TestDiscardAllKeepsTheSlot(t *testing.T) {
	c := twoShards(t)
	a, admin := connect(t, dsn(c.First().Postgres, "batch", "app")), connect(t, c.direct(0, "ringside"))
	pid := a.exec(homeSession)
	slot := admin.exec(slotOfSession, pid)
	if slot == "" {
		t.Fatalf("session %s has no slot", pid)
	}
	a.exec("discard all")
	admin.want(slot, slotOfSession, pid)
}

// Guards P6 against a function that releases the slot while another session waits for it.
func TestASessionThatHasLostItsSlotIsClosed(t *testing.T) {
	c := twoShards(t)
	a, admin, rival := connect(t, c.endpoint()), connect(t, c.direct(0, "ringside")), dial(t, c.direct(0, "ringside"))
	a.exec(`create function unlock(what text) returns void language plpgsql
as $$ begin execute 'select pg_advisory_unlock_' || what || '()'; end $$`)
	defer connect(t, c.endpoint()).exec("drop function unlock")
	pid := a.exec("begin; " + homeSession)
	rival.send(msgQuery(fmt.Sprintf("select pg_advisory_lock(%d, %s)", pgpool.LockSlot, admin.exec(slotOfSession, pid))))
	admin.await("1", "select count(*) from pg_locks where not granted and pid = $1", rival.PID)
	a.exec("select unlock('all'); commit")
	if a.exec(homeSession) == pid {
		t.Errorf("session %s is still in use", pid)
	}
	admin.await("0", "select count(*) from pg_stat_activity where pid = $1", pid)
}
