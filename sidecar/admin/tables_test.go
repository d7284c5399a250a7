package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"ringside/sidecar/topology"
)

func TestOrdersAboutTablesBudgetsAndRates(t *testing.T) {
	s := newSetup(t, small(t))
	var done string
	change := func(verb string) func(context.Context, TableRequest) (TableChange, error) {
		return func(_ context.Context, want TableRequest) (TableChange, error) {
			done = fmt.Sprintf("%s {%s %s %t}", verb, strings.Join(want.Names(), ","), want.Column, want.DryRun)
			if want.Table == "films" {
				return TableChange{}, &topology.Refusal{Reason: "it has no primary key"}
			}
			return TableChange{Epoch: 9}, nil
		}
	}
	s.deps.Tables = Tables{Shard: change("shard"), Reference: change("reference"), Detach: change("detach")}
	s.deps.Tables.Flush = func(_ context.Context, keyspace string) (Changed, error) {
		done = "flush " + keyspace
		return Changed{Epoch: 9}, nil
	}
	s.deps.Shards.Set = func(_ context.Context, want ShardSettings) (Changed, error) {
		done = fmt.Sprint("set ", want)
		return Changed{Epoch: 9}, nil
	}
	s.deps.Shards.Start = func(_ context.Context, want MoveRequest) (MoveStarted, error) {
		done = fmt.Sprint("start at ", want.Rate)
		return MoveStarted{ID: 7}, nil
	}
	server := s.server(t)
	const empty = `"keyspaces":[],"rows":0,"copied":0,"to_copy":0,"problem":""},"steps":[],"notes":[],"epoch":9}`
	for _, c := range []struct {
		target, body string
		code         int
		did, said    string
		logged       bool
	}{
		{"/tables/shard", `{"table":"users","column":"id"}`, 200, "shard {users id false}", empty, true},
		{"/tables/shard", `{"table":"users","column":"id","dry_run":true}`, 200, "shard {users id true}", empty, false},
		{"/tables/shard", `{"table":"films","column":"id"}`, 409, "shard {films id false}", "no primary key", false},
		{"/tables/shard", `{"table":"users"}`, 400, "", "column is missing: write such as", false},
		{"/tables/shard", `{"table":"users","column":"id","dryrun":true}`, 400, "", "unknown field", false},
		{"/tables/detach", `{"table":"users"}`, 200, "detach {users  false}", empty, true},
		{"/tables/detach", `{"table":"users","column":"id"}`, 400, "", "detach has no column", false},
		{"/tables/detach", `{}`, 400, "", "table is missing", false},
		{"/tables/reference", `{"tables":["a","b"]}`, 200, "reference {a,b  false}", empty, true},
		{"/tables/reference", `{"tables":["a",""]}`, 400, "", "table is missing", false},
		{"/tables/reference", `{"table":"a","tables":["b"]}`, 400, "", "both table and tables", false},
		{"/tables/reference", `{"table":"a","column":"id"}`, 400, "", "has no column", false},
		{"/flush", `{"keyspace":"user"}`, 200, "flush user", `"epoch":9`, true},
		{"/flush", `{}`, 400, "", "keyspace is missing", false},
		{"/shards/set", `{"name":"s1","max_connections":40}`, 200, "set {s1 40}", `"epoch":9`, true},
		{"/shards/set", `{"name":"s1"}`, 400, "", "max_connections is missing", false},
		{"/moves/start", `{"rate":5000}`, 200, "start at 5000", `"id":7`, true},
		{"/moves/start", `{"rate":-1}`, 400, "", "rate is -1", false},
		{"/moves/start", `{"rate":0.5}`, 400, "", "rate must be a whole number", false},
	} {
		done = ""
		s.logs.Reset()
		w := post(server, c.target, c.body, withToken)
		logged := strings.Contains(s.logs.String(), "changed by an operator")
		if got := w.Body.String(); w.Code != c.code || done != c.did || !strings.Contains(got, c.said) || logged != c.logged {
			t.Errorf("%s %s: %d, did %q, logged: %v, said %s", c.target, c.body, w.Code, done, logged, got)
		}
		done = ""
		if w := post(server, c.target, c.body); w.Code != http.StatusUnauthorized || done != "" {
			t.Errorf("%s without the token: %d, did %q", c.target, w.Code, done)
		}
	}
}

func TestTablesAndRatesAreRead(t *testing.T) {
	s := newSetup(t, small(t))
	s.deps.Tables.List = func(context.Context) (TableList, error) {
		return TableList{Home: "s1", Tables: []Table{{Name: "public.films", Kind: TableHome, State: TableReady}}}, nil
	}
	s.deps.Shards.Plan = func(_ context.Context, want MoveRequest) (MovePlan, error) {
		return MovePlan{Rows: int64(want.Rate)}, nil
	}
	server := s.server(t)
	for target, want := range map[string]string{
		"/tables":               `{"home":"s1","tables":[{"name":"public.films","kind":"home","column":"","state":"ready","keyspaces":[],`,
		"/moves/plan?rate=5000": `"rows":5000`,
		"/moves/plan?rate=fast": `it must be a whole number of rows a second`,
	} {
		if got := get(server, target).Body.String(); !strings.Contains(got, want) {
			t.Errorf("%s: %s", target, got)
		}
	}
}

// Programs that fill Deps without the optional functions get a server all the same.
func TestRoutesWithoutTheirFunctionsSaySo(t *testing.T) {
	server := newSetup(t, small(t)).server(t)
	for target, body := range map[string]string{
		"/tables/shard": `{"table":"users","column":"id"}`, "/tables/detach": `{"table":"users"}`,
		"/flush": `{"keyspace":"user"}`, "/shards/set": `{"name":"s1","max_connections":40}`,
	} {
		if w := post(server, target, body, withToken); w.Code != http.StatusNotImplemented {
			t.Errorf("%s: %d %s", target, w.Code, w.Body)
		}
	}
	if w := get(server, "/tables"); w.Code != http.StatusNotImplemented {
		t.Errorf("/tables: %d %s", w.Code, w.Body)
	}
}
