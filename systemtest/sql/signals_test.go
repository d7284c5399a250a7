package sql

import (
	"fmt"
	"strings"
	"testing"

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
