package sql

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

// Promise P6. Each shape passes the parser, the plans, the verdicts, the cache and the table of statements.
func TestAMillionShapesLeaveASidecarSmall(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const (
		shapes, clients, batch = 1_000_000, 4, 50
		mostHeap, mostGrowth   = 64 << 20, 4 << 20 // the growth is that after the first tenth
	)
	c := startServers(t, resultsPlan(1, 1), 1)
	s := c.Add()
	s.Pprof = true
	newResultReader(t, s.MustStart(), "app").hit("0", "select count(*) from labels")
	var wires [clients]*wire
	for i := range wires {
		wires[i] = dial(t, c.endpoint())
	}
	for n, first := 0, 0; n < shapes; {
		for _, w := range wires {
			var messages []pgproto3.FrontendMessage
			for range batch {
				n++
				messages = append(messages, asDriver(fmt.Sprintf("select count(*) as c%d from labels", n), n)...)
			}
			w.send(messages...)
		}
		for _, w := range wires {
			for range batch {
				if answer := w.until("Ready"); !strings.Contains(answer, "SELECT 1") {
					t.Fatalf("before shape %d: %s", n, answer)
				}
			}
		}
		if n%(shapes/10) == 0 {
			heap := liveHeap(s)
			t.Logf("after %d shapes: %d KiB", n, heap>>10)
			if first = cmp.Or(first, heap); heap > min(mostHeap, first+mostGrowth) {
				t.Fatalf("want at most %d KiB", min(mostHeap, first+mostGrowth)>>10)
			}
		}
	}
	if misses := s.Metric("ringside_sql_result_misses_total"); misses < shapes/2 {
		t.Errorf("only %v shapes were looked up", misses)
	}
	if table := pageAs[admin.Statements](c, "/statements?n=10"); len(table.Statements) != 10 {
		t.Errorf("the table of statements: %+v", table)
	}
}

// asDriver runs a query in one of the three ways that drivers do, which n chooses.
func asDriver(sql string, n int) []pgproto3.FrontendMessage {
	switch n % 3 {
	case 0:
		return []pgproto3.FrontendMessage{msgQuery(sql)}
	case 1:
		return append(msgsOnce(sql), msgSync)
	default: // the statement before is closed, as by a driver whose cache is full
		return []pgproto3.FrontendMessage{
			msgClose('S', "p"), msgParse("p", sql), msgBind("", "p"), msgExecute("", 0), msgSync,
		}
	}
}

// numberAfter returns the number that follows a label in a text.
func numberAfter(label, text string) int {
	n, _ := strconv.Atoi(regexp.MustCompile(regexp.QuoteMeta(label) + `(\d+)`).FindStringSubmatch(text)[1])
	return n
}

// liveHeap returns the bytes that a sidecar keeps after a collection.
func liveHeap(s *rig.Sidecar) int {
	return numberAfter("# HeapAlloc = ", s.Page("/debug/pprof/heap?gc=1&debug=1"))
}

// A write neither looks for the results of its table nor deletes them. [MySQL, cacheops]
func resultWriteCost(t *testing.T, c *cluster) {
	const results, sql = 400, "select count(*) from labels where note <> $1"
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	var servers []*rig.RedisClient
	for _, server := range c.caches {
		servers = append(servers, rig.DialRedis(t, server.Addr(), 0))
	}
	total := func(label string) (sum int) {
		for _, server := range servers {
			sum += numberAfter(label, server.Try("INFO", "stats", "keyspace"))
		}
		return sum
	}
	r.hit("3", sql, 0)
	for enough, note := total(":keys=")+results, 3; total(":keys=") < enough; {
		for range results / 10 {
			note++
			r.want("3", sql, note)
			r.want("3", sql, note) // a hit, without which the shape would back off
		}
	}
	keys, commands := total(":keys="), total("total_commands_processed:")
	writer.exec("insert into labels values (2, 'one more')")
	commands, keys = total("total_commands_processed:")-commands, keys-total(":keys=")
	if commands > results/2 || keys > results/10 {
		t.Errorf("with %d results, a write took %d commands and deleted %d keys", results, commands, keys)
	}
	r.want("4", sql, 3)
}
