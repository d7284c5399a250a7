package sql

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// The limits that a server measures for a session hold for the client, whatever its shards do meanwhile.
func TestTimeoutsHoldForTheClient(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, config: "invalidation: off"})
	const (
		inTransaction = "idle_in_transaction_session_timeout"
		idle          = "Fatal(25P03) Closed"
		idleSession   = "Fatal(57P05) Closed"
	)
	for shard := range c.shards {
		c.admin(shard, "alter role other set "+inTransaction+" = '2s'; grant all on users to other")
	}
	type scenario struct {
		name, user, options, first, last, end string
	}
	scenarios := []scenario{
		{"SET", "app", "", "set " + inTransaction + " = '2s'", "", idle},
		{"SET LOCAL", "app", "", "begin; set local " + inTransaction + " = 2000", "", idle},
		{"set_config", "app", "", "begin; select set_config('" + inTransaction + "', '2s', true)", "", idle},
		{"a start-up setting", "app", "&" + inTransaction + "=2s", "", "", idle},
		{"the role's default", "other", "", "", "", idle},
		{"a limit that is lifted", "app", "&" + inTransaction + "=2s&idle_session_timeout=2s",
			"begin; savepoint s; set local " + inTransaction + " = '1h'; select 1", "rollback to s", idle},
		{"a pooled client", "app", "", "set idle_session_timeout = '2s'", "commit", idleSession},
		{"a kept session", "batch", "&idle_session_timeout=2s", "select 1", "commit", idleSession},
	}
	if c.shards[0].Version(t) >= 17 {
		scenarios = append(scenarios,
			scenario{"a whole transaction", "app", "", "set transaction_timeout = '15s'", "", "Fatal(25P04) Closed"})
	}
	home, other := c.keysOn(0, 7000, len(scenarios)), c.keysOn(1, 7000, len(scenarios))
	var all sync.WaitGroup
	for i, of := range scenarios {
		connect(t, c.endpoint()).exec(fmt.Sprintf("insert into users values (%d), (%d)", home[i], other[i]))
		w := dial(t, dsn(c.First().Postgres, of.user, "app")+of.options)
		write := fmt.Sprintf("update users set visits = 1 where id = %d", home[i])
		if of.user == "batch" { // its session on the home shard idles outside a transaction
			write = fmt.Sprintf("update users set visits = 1 where id = %d", other[i])
		}
		sleep := fmt.Sprintf("select pg_sleep(3) from users where id = %d", other[i])
		w.send(msgQuery(of.first), msgQuery("begin;"+write), msgQuery(sleep), msgQuery(write), msgQuery(of.last))
		all.Go(func() {
			answers, err := w.read(closed)
			if err != nil || strings.Contains(answers, "Error(") || strings.Count(answers, "Ready(") != 5 ||
				!strings.HasSuffix(answers, of.end) {
				t.Errorf("%s: got %s (%v, %s), want no error before %s",
					of.name, answers, err, w.lastError.Message, of.end)
			}
		})
	}
	all.Wait()
}

// The servers' limit behind postgres.idle_transaction must not end a branch of a busy transaction either.
func TestABusyTransactionOutlastsIdleTransaction(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{shards: 2, endpoint: []string{"idle_transaction: 2s"}, config: "invalidation: off"})
	home, other := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	app := connect(t, c.endpoint())
	app.exec(fmt.Sprintf("begin; insert into users values (%d); insert into users values (%[2]d); "+
		"select pg_sleep(8) from users where id = %[2]d; commit", home, other))
	app.want("2", "select count(*) from users")
}
