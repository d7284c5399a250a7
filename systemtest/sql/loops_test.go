package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A client's process id tells which loop serves it.
func TestClientsOfSeveralLoopsAreOneEndpoint(t *testing.T) {
	t.Parallel()
	const loops, clients = 3, 48
	c := start(t, plan{shards: 2, config: fmt.Sprint("loops: ", loops)})
	var onLoop [loops]*client
	for range clients {
		next := connect(t, c.endpoint())
		next.exec("select count(*) from users")
		onLoop[next.PgConn().PID()%loops] = next
	}
	for i, each := range onLoop {
		if each == nil {
			t.Fatalf("loop %d has none of %d clients", i, clients)
		}
	}
	if got := c.First().Metric("ringside_sql_clients"); got != clients {
		t.Errorf("the metric counts %v clients, want %d", got, clients)
	}
	if shapes := c.First().MustRun("statements", "--by", "calls", "--json"); !strings.Contains(
		strings.Join(strings.Fields(shapes), ""), fmt.Sprintf(`"calls":%d,`, clients)) {
		t.Errorf("no statement has %d calls:\n%s", clients, shapes)
	}

	onLoop[0].exec("insert into users select i, 'x' from generate_series(1, 20) i; create view named as select * from users")
	for _, each := range onLoop {
		each.want("20", "select count(*) from named")

		ended := make(chan error, 1)
		go func() {
			_, err := each.try("select pg_sleep(600)")
			ended <- err
		}()
		rig.Await(t, "the statement runs", func() bool {
			return c.admin(0, "select count(*) from pg_stat_activity where wait_event = 'PgSleep'") == "1"
		})
		rig.Must(t, each.PgConn().CancelRequest(t.Context()))
		if err := <-ended; sqlState(err) != "57014" {
			t.Errorf("after a cancel request: %v", err)
		}
	}
}

// All sessions of SQL clients wait for one row, so that others get none.
func TestNodesNamesWhatBlocksSQLClients(t *testing.T) {
	t.Parallel()
	c := start(t, plan{maxConnections: 5, config: "invalidation: off"})
	blocker := connect(t, c.direct(0, "app"))
	blocker.exec("insert into notes values (1, 'x')")
	blocker.exec("begin; update notes set body = 'y'")
	var writers []*client
	for range fewSessionsLimit + 1 {
		writers = append(writers, connect(t, c.endpoint()))
	}
	ended := make(chan error, len(writers))
	for _, writer := range writers {
		go func() {
			_, err := writer.try("update notes set body = 'z'")
			ended <- err
		}()
	}
	rig.Eventually(t, func() error {
		if nodes := c.First().MustRun("nodes"); !rig.ContainsAll(nodes, "long transaction", fmt.Sprint(blocker.PgConn().PID())) {
			return fmt.Errorf("nodes does not name the blocker:\n%s", nodes)
		}
		return nil
	})
	blocker.exec("commit")
	for range writers {
		rig.Must(t, <-ended)
	}
}
