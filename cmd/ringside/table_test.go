package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// scripted returns the --admin flag of a sidecar that answers each request of the script with its answers in turn, and
// then repeats the last one. A request is written "METHOD target body"; any other one fails the test.
func scripted(t *testing.T, script map[string][]string) string {
	t.Helper()
	var mu sync.Mutex
	asked := map[string]int{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		request := strings.TrimSpace(fmt.Sprintf("%s %s %s", r.Method, r.URL, body))
		answers := script[request]
		if err != nil || len(answers) == 0 {
			t.Errorf("unexpected: %s (%v)", request, err)
			http.Error(w, "unexpected", http.StatusBadRequest)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(w, answers[min(asked[request], len(answers)-1)])
		asked[request]++
	}))
	t.Cleanup(s.Close)
	return "--admin=" + s.URL
}

const (
	shardOrders  = `POST /tables/shard {"table":"orders","column":"tenant"}`
	detachOrders = `POST /tables/detach {"table":"orders"}`
	ordersChange = `{"table":{"name":"public.orders","kind":"home","state":"preparing"},` +
		`"steps":["build an index"],"notes":["writes may wait"],"epoch":8}`
	ordersSteps = "1. build an index\nnote: writes may wait\n"
)

// ordersList is an answer of /tables with one table, which has the given JSON fields.
func ordersList(fields string) string {
	return `{"home":"s1","tables":[{"name":"public.orders",` + fields + `}]}`
}

func TestATableChangeIsWaitedFor(t *testing.T) {
	const shard, detach = "table shard orders --by tenant --wait", "table detach orders --wait"
	ready := ordersList(`"kind":"sharded","column":"tenant","state":"ready"`)
	const said = "table public.orders is ready\n"
	for name, c := range map[string]struct {
		args  string
		lists []string
		want  result
	}{
		"a problem under way is progress": {shard, []string{
			ordersList(`"kind":"home","state":"preparing","problem":"s2 is down"`),
			ordersList(`"kind":"sharded","state":"distributing","copied":3,"to_copy":9`),
			ready,
		}, result{exitDone, ordersSteps + "table public.orders is sharded by tenant\n",
			"table public.orders is preparing (s2 is down)\n" +
				"table public.orders is distributing: 3 of about 9 rows copied\n" + said}},
		"failed": {shard, []string{ordersList(`"kind":"home","state":"ready","problem":"a key is null"`)},
			result{exitFailed, ordersSteps, said + "ringside: sharding table public.orders was cancelled: a key is null\n"}},
		"cancelled": {shard, []string{`{"tables":[]}`}, result{exitFailed, ordersSteps,
			said + "ringside: table public.orders has ended as home and ready: another command has changed it meanwhile\n"}},
		"too slow": {shard + " --wait-limit=1ns", []string{ordersList(`"state":"cleaning"`)},
			result{exitFailed, ordersSteps, "table public.orders is cleaning\nringside: the change of table public.orders " +
				"has not ended within 1ns, and goes on: ringside table list\n"}},
		"detached and not listed": {detach, []string{ordersList(`"kind":"sharded","state":"detaching"`), `{"tables":[]}`},
			result{exitDone, ordersSteps + "table public.orders is a home table\n", "table public.orders is detaching\n" + said}},
		"sharding cancelled by detach": {detach, []string{ordersList(`"kind":"home","state":"ready","problem":"cancelled"`)},
			result{exitDone, ordersSteps + "table public.orders is a home table\n", said}},
		"as JSON": {shard + " --json", []string{ready}, result{exitDone,
			`{"table":{"name":"public.orders","kind":"sharded","column":"tenant","state":"ready","keyspaces":null,"rows":0,` +
				`"copied":0,"to_copy":0,"problem":""},"steps":["build an index"],"notes":["writes may wait"],"epoch":8}` + "\n", said}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			admin := scripted(t, map[string][]string{
				shardOrders: {ordersChange}, detachOrders: {ordersChange},
				"GET /changes": {`{"epoch":8}`}, "GET /tables": c.lists, "GET /tables?wait=1": c.lists,
			})
			ringside(t, nil, append(strings.Fields(c.args), admin)...).want(t, c.want.code, c.want.stdout, c.want.stderr)
		})
	}
}

// A sidecar that has restarted with an older topology would show the table as if the change had been cancelled.
func TestASidecarBehindTheChangeIsNotAskedForTables(t *testing.T) {
	admin := scripted(t, map[string][]string{shardOrders: {ordersChange}, "GET /changes": {`{"epoch":7}`}})
	got := ringside(t, nil, "table", "shard", "orders", "--by=tenant", "--wait", "--wait-limit=1ns", admin)
	if got.code != exitFailed || !strings.Contains(got.stderr, "has not ended within") {
		t.Error(got)
	}
}

func TestRequestsAboutTablesAndShards(t *testing.T) {
	distributing := ordersList(`"kind":"sharded","column":"tenant","state":"distributing","keyspaces":["order","total"],` +
		`"rows":10,"copied":3,"to_copy":5,"problem":"s2\nis down"`)
	members := func(epoch int) string {
		return fmt.Sprintf(`{"members":[{"name":"a1","state":"alive","epoch":9},{"name":"a2","state":"alive","epoch":%d},`+
			`{"name":"a3","state":"dead","epoch":1}]}`, epoch)
	}
	const set, changed = `POST /shards/set {"name":"s1","max_connections":40}`, `{"epoch":9,"state":"active"}`
	type script = map[string][]string
	for args, c := range map[string]struct {
		script script
		want   result
	}{
		"table shard orders --by tenant": {script{shardOrders: {ordersChange}},
			result{stdout: ordersSteps + "table public.orders is preparing; ringside table list shows how far it is\n"}},
		"table shard orders --by tenant --json": {script{shardOrders: {ordersChange}}, result{stdout: ordersChange + "\n"}},
		"table detach orders --dry-run --wait": {
			script{`POST /tables/detach {"table":"orders","dry_run":true}`: {ordersChange}},
			result{stdout: ordersSteps + "dry run: nothing was changed\n"}},
		"table list --dry-run": {script{"GET /tables": {distributing}}, result{stdout: "" +
			"TABLE          KIND     BY      STATE         ROWS (ABOUT)  COPIED  KEYSPACES    PROBLEM\n" +
			"public.orders  sharded  tenant  distributing  10            3 of 5  order,total  s2 is down\n\n" +
			"every other table has all its rows on the home shard, s1\n"}},
		"table list": {script{"GET /tables": {`{"home":"s1"}`}},
			result{stdout: "every table has all its rows on the home shard, s1\n"}},
		"table list --wait --json": {
			script{"GET /tables": {distributing}, "GET /tables?wait=1": {distributing, ordersList(`"state":"unguarded"`)}},
			result{exitDone, ordersList(`"state":"unguarded"`) + "\n",
				"table public.orders is distributing: 3 of about 5 rows copied (s2 is down)\n"}},
		"table list --wait=false": {
			script{"GET /tables": {ordersList(`"kind":"home","cache":{"state":"cached","keyed_by":"a,b","keyed_only":true}`)}},
			result{stdout: "" +
				"TABLE          KIND  BY  STATE  ROWS (ABOUT)  COPIED  KEYSPACES  RESULTS                                            PROBLEM\n" +
				"public.orders  home  -   -      0             -       -          cached, keyed by a, b; other reads are not cached  -\n\n" +
				"every other table has all its rows on the home shard, s1\n"}},
		"table cache --all --follow": {script{`POST /tables/cache {"all":true,"follow":true}`: {`{"epoch":9}`}},
			result{stdout: "tables that are created or renamed later will be cached\n"}},
		"table cache orders --follow": {nil, result{exitUsage, "", "ringside: --follow needs --all\n"}},
		"table cache --all --follow --near 5ms": {nil,
			result{exitUsage, "", "ringside: --follow has no --near: name the near tables in a second command\n"}},
		"table detach":              {nil, result{exitUsage, "", "ringside: name tables or give --all\n"}},
		"table detach orders --all": {nil, result{exitUsage, "", "ringside: name tables or give --all, but not both\n"}},
		"table detach --all --wait": {script{"GET /tables": {ordersList(`"kind":"home","state":"ready"`)}},
			result{stdout: "nothing was changed: every table is a home table\n"}},
		"table detach --all": {
			script{
				"GET /tables": {`{"tables":[{"name":"a","kind":"reference","state":"ready"},` +
					`{"name":"b","kind":"home","state":"ready"},{"name":"c","kind":"home","state":"preparing"}]}`},
				`POST /tables/detach {"tables":["a","c"]}`: {`{"tables":[{"state":"detaching"},{"state":"cancelling"}]}`},
			},
			result{stdout: "the change of 2 tables is under way; ringside table list shows how far it is\n"}},
		"table shard orders --by=": {nil, result{exitUsage, "", "ringside: --by is empty\n"}},
		"restore-point Nightly": {
			script{`POST /restore-point {"name":"Nightly"}`: {
				`{"servers":[{"shards":["s1","s2"],"catalog":true,"lsn":"0/90","wal_file":"01","archive_mode":true}]}`}},
			result{stdout: "restore point Nightly is made\n  s1, s2, the catalog: at 0/90 in 01\n"}},
		"flush user": {script{`POST /flush {"keyspace":"user"}`: {`{"epoch":9}`}},
			result{stdout: "keyspace user is flushed, epoch 9\n"}},
		"shard set s1 --max-connections 40 --wait": {
			script{set: {changed}, "GET /members": {members(8), members(9)}, "GET /changes": {`{"shards":[{"name":"s1","epoch":9}]}`}},
			result{stdout: "shard s1 is active, epoch 9\n"}},
		"shard set s1 --max-connections 40 --wait --wait-limit 1ns": {script{set: {changed}, "GET /members": {members(8)}},
			result{exitFailed, "", "ringside: the change was committed, but has not reached all sidecars within 1ns (behind: a2)\n"}},
		"shard add s3 host=pooler --direct-dsn host=pg": {
			script{`POST /shards/add {"name":"s3","dsn":"host=pooler","weight":1,"max_connections":64,"direct_dsn":"host=pg"}`: {changed}},
			result{stdout: "shard s3 is active, epoch 9\n"}},
		"move plan --rate 5000": {script{"GET /moves/plan?by=vnodes&rate=5000&to=&vnodes=": {`{}`}},
			result{stdout: "nothing to move: the shards have what was asked for\n"}},
		"move start --rate=-1": {nil,
			result{exitUsage, "", "ringside: --rate is -1: it must be a positive number of rows a second\n"}},
		"move start --rate 5000 --wait": {script{
			`POST /moves/start {"by":"vnodes","rate":5000}`: {`{"id":3,"parts":2,"vnodes":2}`},
			"GET /moves?id=3": {
				`{"moves":[{"move":3,"state":"waiting","why":"s2 is down"},{"move":3,"state":"waiting","why":"s2 is down"}]}`,
				`{"moves":[{"move":3,"state":"done"},{"move":3,"state":"done"}]}`,
			}},
			result{exitDone, "move 3: 2 vnodes in 2 parts\n", "0 of 2 parts done, 0 of about 0 rows copied; waiting: s2 is down\n" +
				"2 of 2 parts done, 0 of about 0 rows copied\n"}},
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			got := ringside(t, nil, append(strings.Fields(args), scripted(t, c.script))...)
			got.want(t, c.want.code, c.want.stdout, c.want.stderr)
		})
	}
}
