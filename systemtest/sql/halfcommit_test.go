package sql

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// A halfCommit is a cluster at default settings in which a test carries out the two phases of a transfer by hand. The
// accounts 'from' and 'to' are on s1 and s2, and all balances add up to 200.
type halfCommit struct {
	*cluster
	keys *strings.Replacer
}

func startHalfCommit(t *testing.T) halfCommit {
	c := start(t, plan{
		shards: 2, defaultLimits: true, config: "verify_rate: 0", endpoint: []string{"query_wait: 60s"},
		sharded: map[string]string{"accounts": "id", "copies": "id", "cards": "id"},
		schema: `create table accounts (id bigint primary key, balance int not null, kind int not null default 1);
			create table copies (id bigint primary key, balance int not null);
			create table cards (id bigint primary key, code int unique);
			create table kinds (id int primary key); create table totals (total bigint); create sequence tickets`,
		keyspaces: []string{`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 10m }`},
	})
	h := halfCommit{c, strings.NewReplacer("$from", fmt.Sprint(c.keysOn(0, 1, 1)[0]), "$to", fmt.Sprint(c.keysOn(1, 1, 1)[0]))}
	connect(t, c.endpoint()).exec(h.keys.Replace("insert into accounts values ($from, 100), ($to, 100); insert into kinds values (1)"))
	return h
}

// begin commits a transfer of 10 on s1, and leaves it prepared on s2. No sidecar knows the name, so it stays until end.
func (h halfCommit) begin() (end func()) {
	const pass = "; select ringside.pass_barrier(60000)"
	decider, other := connect(h, h.direct(0, "ringside")), connect(h, h.direct(1, "ringside"))
	decider.exec(h.keys.Replace("begin; update accounts set balance = balance - 10 where id = $from" + pass))
	other.exec(h.keys.Replace("begin; update accounts set balance = balance + 10 where id = $to" + pass))
	other.exec("prepare transaction 'ringside:by hand'")
	decider.exec("commit")
	return func() { other.exec("commit prepared 'ringside:by hand'") }
}

// awaitReader returns once a session of s2 has met the prepared branch, or done reports true.
func (h halfCommit) awaitReader(done func() bool) {
	s2 := connect(h, h.direct(1, "postgres"))
	defer s2.close()
	rig.Await(h, "the reader waits or answers", func() bool {
		return done() || s2.exec(`select count(*) from pg_stat_activity where pid <> pg_backend_pid()
			and (wait_event in ('PgSleep', 'advisory') or query like '%release_barrier%')`) != "0"
	})
}

// Guards P10: at default settings no statement sees half of a commit, whether the sidecar knows quiet stamps or not.
func TestNoStatementSeesHalfOfACommit(t *testing.T) {
	t.Parallel()
	h := startHalfCommit(t)
	const sum = "select sum(balance) from accounts"
	t.Run("no migration overtakes a query that is repeated at the barrier", func(t *testing.T) {
		c, s1, commit := connect(t, h.endpoint()), connect(t, h.direct(0, "postgres")), connect(t, h.direct(0, "ringside"))
		check := func(table, before, query, want string) {
			for range 3 { // the plan is kept, so the first attempt needs no transaction block
				c.want(want, query)
			}
			c.exec(h.keys.Replace(before))
			var reader sync.WaitGroup
			defer reader.Wait()
			commit.exec("begin; select ringside.pass_barrier(60000)")
			defer commit.exec("commit")
			reader.Go(func() { c.want(want, query) })
			s1.await("1", "select count(*) from pg_stat_activity where wait_event = 'advisory'")
			s1.wantError("55P03", "do 'begin lock "+table+" nowait; end'")
		}
		check("accounts", "select", sum, "200")
		// The lookup asks s2 first, which binds the client's statement in place of the home shard.
		check("cards", "begin; select from accounts where id = $to", "select id from cards where code = 1", "")
		c.exec("commit")
	})
	for _, r := range []struct {
		want       int // with the transfer; 110 is the account 'to'
		statements []string
	}{
		{200, []string{sum}},
		{200, []string{"select balance from accounts order by id"}},
		{200, []string{"begin", "select 0 from kinds", sum, "commit"}},
		{200, []string{"select sum(balance) from accounts a join kinds k on k.id = a.kind"}},
		{200, []string{"select a.balance + b.balance from accounts a, accounts b where a.id = $from and b.id = $to"}},
		{200, []string{"begin", "select balance from accounts for key share", "commit"}},
		{200, []string{"begin", "declare c cursor for select balance from accounts", "fetch all c", "commit"}},
		{200, []string{"begin", "declare c cursor for select balance from accounts, kinds", "fetch all c", "commit"}},
		{200, []string{"copy accounts (balance) to stdout"}},
		{200, []string{"insert into totals " + sum + " returning total"}},
		{200, []string{"insert into totals " + sum + ", kinds returning total"}},
		{200, []string{"begin", "insert into copies select id, balance from accounts returning balance", "rollback"}},
		{200, []string{"begin", "insert into copies values ($from, (select balance from accounts where id = $from)), " +
			"($to, (select balance from accounts where id = $to)) returning balance", "rollback"}},
		{200, []string{"begin", "update accounts set kind = 1 where balance <> 100 returning balance", "rollback"}},
		{1, []string{"select 10 / (balance - 100) from accounts where balance >= 100"}},
		{110, []string{"select balance from accounts where id = $to"}},
		{110, []string{"begin isolation level repeatable read", "select balance from accounts where id = $to", "end"}},
		{110, []string{"begin /* ringside: one shard */ isolation level repeatable read",
			"select balance from accounts where id = $to", "end"}},
	} {
		statements := strings.Split(h.keys.Replace(strings.Join(r.statements, "\n")), "\n")
		c := connect(t, h.endpoint())
		c.exec("update accounts set balance = 100")
		for range 3 { // the plan is kept, and the stamps are known and unchanging
			if _, err := sumOf(c, statements...); err != nil && sqlState(err) != "22012" {
				t.Fatal(err)
			}
		}
		end := h.begin()
		answer := make(chan string, 1)
		go func() { answer <- fmt.Sprint(sumOf(c, statements...)) }()
		h.awaitReader(func() bool { return len(answer) > 0 })
		end()
		if got := <-answer; got != fmt.Sprint(r.want, nil) {
			t.Errorf("%q: got %s, want %d", r.statements, got, r.want)
		}
		c.close()
	}

	t.Run("on the Redis port", func(t *testing.T) {
		connect(t, h.endpoint()).exec("update accounts set balance = 100")
		end, redis := h.begin(), rig.DialRedis(t, h.First().Redis, 0)
		if got := redis.Try("GET", h.keys.Replace("account:$to")); !strings.Contains(got, "TRYAGAIN") {
			t.Errorf("GET beside the prepared branch: %s", got)
		}
		end()
		redis.Want("110", "GET", h.keys.Replace("account:$to"))
	})
	t.Run("lastval is the client's own", func(t *testing.T) {
		c := connect(t, h.endpoint())
		ticket := c.exec("begin; select nextval('tickets')")
		c.exec("update accounts set balance = 100; " + sum + "; commit")
		c.want(ticket, "select lastval()")
	})
	t.Run("a slow join neither fails nor holds commits up", func(t *testing.T) {
		for shard := range h.shards { // no stamp is quiet from now on, so each read takes the barrier
			h.admin(shard, "create or replace function ringside.quiet_stamp() returns bytea return null::bytea")
		}
		c, writer, s2 := connect(t, h.endpoint()), connect(t, h.endpoint()), connect(t, h.direct(1, "postgres"))
		c.exec(`create function nap(n int) returns int language plpgsql immutable
			as 'begin perform pg_sleep(n); return 0; exception when query_canceled then return 0; end'`)
		slow := h.keys.Replace(`select sum(balance) from accounts a join kinds k on k.id = a.kind
			where nap(600 * (a.id = $to)::int) = 0`)
		const napping = " from pg_stat_activity where wait_event = 'PgSleep' and query like '%nap(%'"
		var reader sync.WaitGroup
		reader.Go(func() {
			if got, err := c.try(slow); got != "200" || err != nil {
				t.Errorf("got %s, %v", got, err)
			}
		})
		s2.await("1", "select count(*)"+napping)
		writer.exec(h.keys.Replace(`update accounts set balance = 0 where id = $from;
			update accounts set balance = 200 where id = $to; delete from kinds`))
		s2.exec("select pg_cancel_backend(pid)" + napping)
		reader.Wait()
	})
}
