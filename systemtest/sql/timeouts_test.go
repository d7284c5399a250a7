package sql

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

const (
	idleLimit        = "idle_in_transaction_session_timeout"
	endedAsIdle      = "Fatal(25P03) Closed"
	endedIdleSession = "Fatal(57P05) Closed"
)

// A timedClient sends first, writes on the home shard, is busy on another one, sends last, and then idles to its end.
type timedClient struct{ name, user, options, first, last, end string }

// The limits that a server measures for a session hold for the client, whatever its shards do meanwhile.
func TestTimeoutsHoldForTheClient(t *testing.T) {
	runTimedClients(twoShards(t), 3,
		timedClient{"SET", "app", "", "set " + idleLimit + " = '2s'", "", endedAsIdle},
		timedClient{"SET LOCAL", "app", "", "begin; set local " + idleLimit + " = 2000", "", endedAsIdle},
		timedClient{"set_config", "app", "", "begin; select set_config('" + idleLimit + "', '2s', true)", "", endedAsIdle},
		timedClient{"a start-up setting", "app", "&" + idleLimit + "=2s", "", "", endedAsIdle},
		timedClient{"a limit that comes back", "app", "&" + idleLimit + "=2s",
			"begin; savepoint s; set local " + idleLimit + " = '1h'; select 1", "rollback to s", endedAsIdle},
		timedClient{"a pooled client", "app", "", "set idle_session_timeout = '2s'", "commit", endedIdleSession},
		timedClient{"a kept session", "batch", "&idle_session_timeout=2s", "select 1", "commit", endedIdleSession},
	)
}

func TestTimeoutsOfTheRoleAndOfTheSidecar(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{shards: 2, endpoint: []string{"idle_transaction: 3s"}, config: "invalidation: off"})
	for shard := range c.shards {
		c.admin(shard, "alter role other set idle_session_timeout = '2s'; alter role batch set "+idleLimit+" = '1s'; "+
			"grant all on users to other")
	}
	// The servers end a session that idles 5 s longer than idle_transaction.
	clients := []timedClient{
		{"idle_transaction", "app", "", "", "", endedAsIdle},
		{"the role's limit between transactions", "other", "", "", "commit", endedIdleSession},
	}
	if c.shards[0].Version(t) >= 17 { // this client's transaction has no session
		clients = append(clients, timedClient{"a whole transaction", "app", "", "",
			"commit; set transaction_timeout = '1s'; commit; begin", "Fatal(25P04) Closed"})
	}
	runTimedClients(c, 9, clients...)

	w := dial(t, dsn(c.First().Postgres, "batch", "app"))
	w.query("begin") // idle_transaction spares a transaction without a session
	rig.Must(t, differ("the role's limit in a transaction", w.until(closed), endedAsIdle))
}

// runTimedClients keeps each client busy for so many seconds, all at once.
func runTimedClients(c *cluster, busy int, clients ...timedClient) {
	c.Helper()
	home, other := c.keysOn(0, 720_000, len(clients)), c.keysOn(1, 720_000, len(clients))
	app := connect(c, c.endpoint())
	var all sync.WaitGroup
	for i, of := range clients {
		app.exec("insert into users values ($1), ($2)", home[i], other[i])
		defer app.exec("delete from users where id in ($1, $2)", home[i], other[i])
		written := home[i]
		if of.user == "batch" { // its session on the home shard idles outside a transaction
			written = other[i]
		}
		write := fmt.Sprintf("update users set visits = 1 where id = %d", written)
		sleep := fmt.Sprintf("select pg_sleep(%d) from users where id = %d", busy, other[i])
		w := dial(c, dsn(c.First().Postgres, of.user, "app")+of.options)
		w.send(msgQuery(of.first), msgQuery("begin;"+write), msgQuery(sleep), msgQuery(write), msgQuery(of.last))
		all.Go(func() {
			answers, err := w.read(closed)
			if err != nil || strings.Contains(answers, "Error(") || strings.Count(answers, "Ready(") != 5 ||
				!strings.HasSuffix(answers, of.end) {
				c.Errorf("%s: got %s (%v, %s), want no error before %s",
					of.name, answers, err, w.lastError.Message, of.end)
			}
		})
	}
	all.Wait()
}
