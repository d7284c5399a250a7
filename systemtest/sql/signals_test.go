package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// A process id means another process on each shard, so a signal needs the name of one.
func TestARunawayQueryIsFoundAndStoppedOnItsShard(t *testing.T) {
	c := twoShards(t)
	operator, runaway := connect(t, c.endpoint()), dial(t, c.endpoint())
	operator.exec("create function stop_query(pid int) returns bool language sql as 'select pg_cancel_backend(pid)'")
	defer operator.exec("drop function stop_query")
	for shard, server := range c.shards {
		key := c.keysOn(shard, 100, 1)[0]
		sleep, asleep := sleeping(c, shard, key)
		runaway.send(msgQuery(sleep))
		pid := asleep()
		for _, sql := range []string{
			"select pg_cancel_backend($p)", "select pg_catalog.pg_terminate_backend($p)", "select stop_query($p)",
			"do 'begin perform pg_cancel_backend($p); end'", "prepare stop as select pg_cancel_backend($p)",
			fmt.Sprintf("/* ringside: key=%d */ select pg_cancel_backend($p)", key),
			fmt.Sprintf("select pg_cancel_backend($p) from users where id = %d", key),
		} {
			refusal := operator.wantError("0A000", strings.ReplaceAll(sql, "$p", pid))
			if !strings.Contains(refusal.Hint, "shard=") {
				t.Errorf("%s: the hint is %q", sql, refusal.Hint)
			}
		}
		onShard := "/* ringside: shard=" + server.Name + " */ "
		operator.want(pid, onShard+"select pid from pg_stat_activity where state = 'active' and query = $1", sleep)
		operator.want("t", onShard+"select pg_cancel_backend($1)", pid)
		rig.Must(t, differ("the runaway query", runaway.until("Ready"), cancelledSleep))
	}
}

// A client's id, from its start-up or from pg_backend_pid, reaches that client and no other, through any sidecar.
func TestAClientIsSignalledByItsID(t *testing.T) {
	for name, c := range map[string]*cluster{"one shard": oneShard(t), "two shards": twoShards(t)} {
		c.AwaitMembers()
		last := len(c.shards) - 1
		victim, bystander := dial(t, c.endpoint()), dial(t, c.endpoint())
		id := fmt.Sprint(victim.PID)
		rig.Must(t, differ(name, victim.query("select pg_backend_pid()"),
			"Columns(pg_backend_pid:23) Row("+id+") Complete(SELECT 1) Ready(I)"))
		keys := c.keysOn(last, 100, 2)
		sleep, asleep := sleeping(c, last, keys[0])
		otherSleep, otherAsleep := sleeping(c, last, keys[1])
		bystander.send(msgQuery(otherSleep))
		process := otherAsleep()

		for _, sidecar := range c.Sidecars {
			operator := connect(t, dsn(sidecar.Postgres, "app", "app"))
			for _, cancel := range [][]any{
				{"select pg_cancel_backend(" + id + ")"},
				{"SELECT pg_catalog.pg_cancel_backend($1::int) AS done;", int32(victim.PID)},
				{"select pg_cancel_backend($1)", pgx.QueryExecModeExec, id},
			} {
				victim.send(msgQuery(sleep))
				asleep()
				operator.want("t", cancel[0].(string), cancel[1:]...)
				rig.Must(t, differ(name, victim.until("Ready"), cancelledSleep))
			}
			operator.want("t", "select pg_cancel_backend($1)", id) // it is idle
			rig.Must(t, differ(name, victim.query("select 1"), selectedOne))
			operator.wantError("0A000", "select pg_cancel_backend("+id+"), 1")
			operator.want("f", "select pg_cancel_backend($1)", 1<<22+1)
		}

		stranger := connect(t, dsn(c.First().Postgres, "other", "app"))
		stranger.wantError("42501", "select pg_terminate_backend($1)", id)
		c.admin(0, "grant pg_signal_backend to other")
		victim.send(msgQuery(sleep))
		session := asleep()
		stranger.want("t", "select pg_terminate_backend($1)", id)
		c.admin(0, "revoke pg_signal_backend from other")
		if got := victim.until(closed); !strings.Contains(got, "57P01") {
			t.Errorf("%s: the terminated client has got %s", name, got)
		}
		server := connect(t, c.direct(last, "ringside"))
		server.await("0", "select count(*) from pg_stat_activity where pid = $1", session)
		stranger.want("f", "select pg_terminate_backend($1)", id)

		server.want("PgSleep", "select wait_event from pg_stat_activity where pid = $1", process)
		bystander.cancel()
		rig.Must(t, differ(name, bystander.until("Ready"), cancelledSleep))
	}
}

// Test runners do this before they drop a database.
func TestTheClientsOfAnotherDatabaseAreTerminated(t *testing.T) {
	c := twoShards(t)
	runner := connect(t, c.endpoint())
	const terminate = "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app' and datname = "
	for _, statement := range [][]any{{terminate + "'template1'"}, {terminate + "$1 and pid <> pg_backend_pid()", "template1"}} {
		left := connect(t, dsn(c.First().Postgres, "app", "template1"))
		pid := left.exec("select pg_backend_pid()")
		runner.want("t", statement[0].(string), statement[1:]...)
		runner.await("0", "select count(*) from pg_stat_activity where pid = $1", pid)
	}
	runner.wantError("0A000", terminate+"'app'")
	runner.wantError("0A000", terminate+"'template1' or true")
}
