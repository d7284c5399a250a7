package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"ringside/internal/local/realbrowser"
	"ringside/internal/rig"
)

func TestStatementsOfAllSidecarsAreAddedUp(t *testing.T) {
	one := func(id string, route string, sums StatementSums) Statement {
		return Statement{ID: id, Text: id, StatementSums: sums, Routes: map[string]uint64{route: sums.Calls}}
	}
	s := newSetup(t, small(t))
	s.deps.Statements = func(context.Context, StatementQuestion) (map[string]Statements, []string) {
		return map[string]Statements{
			"a1": {All: StatementSums{Calls: 12, Hits: 3}, Statements: []Statement{
				one("join", "cache", StatementSums{Calls: 3, Hits: 3, TimeMS: 6}),
				one("point", "shard", StatementSums{Calls: 9, TimeMS: 9}),
			}},
			"a2": {All: StatementSums{Calls: 3}, Statements: []Statement{
				one("join", "gathered", StatementSums{Calls: 1, Misses: 1, TimeMS: 6}),
				one("bad", "refused", StatementSums{Calls: 2, Errors: 2}),
			}},
		}, []string{"a3"}
	}
	server := s.server(t)
	const join, point, bad = "[join 4 0.75 cache, gathered]", "[point 9 -1 shard]", "[bad 2 -1 refused]"
	for query, want := range map[string]string{
		"": join + point + bad, "?n=1": join, "?by=calls": point + join + bad, "?by=errors": bad,
	} {
		var list Statements
		if err := json.Unmarshal(get(server, statementsPath+query).Body.Bytes(), &list); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, s := range list.Statements {
			got += fmt.Sprintf("[%s %d %v %s]", s.Text, s.Calls, s.HitRatio, s.Route())
		}
		if got != want || list.All.HitRatio != 0.2 || list.Sidecars != 2 || len(list.Silent) != 1 {
			t.Errorf("%q gives %s, want %s; in all %+v", query, got, want, list)
		}
	}
	for query, want := range map[string]string{"?by=rows": "time, calls or errors", "?n=101": "from 1 to 100"} {
		w := get(server, statementsPath+query)
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%q gives %d %s", query, w.Code, w.Body)
		}
	}
	r := request(http.MethodGet, statementsPath)
	if r.RemoteAddr = there; answer(server, r).Code != http.StatusUnauthorized {
		t.Error("another machine may read the statements without the token")
	}
}

func TestTheSidecarWithMostMissesNamesTheInvalidatingTable(t *testing.T) {
	answer := func(misses uint64, column, table string) Statements {
		sums := StatementSums{Misses: misses}
		return Statements{Statements: []Statement{{StatementSums: sums, NarrowedBy: column, InvalidatedBy: table}}}
	}
	merged := mergeStatements(map[string]Statements{
		"a1": answer(10, "", "s.a"), "a2": answer(90, "s.a.x", "s.b"), "a3": answer(20, "", "s.c"),
	}, nil)
	if got, want := merged.Statements[0].Remark(), "narrowed by s.a.x; invalidated by writes to s.b"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheNewestMissNamesWhyThePrimaryHasRunIt(t *testing.T) {
	answer := func(at int64, why string) Statements {
		return Statements{Statements: []Statement{{NotOnReplica: why, NotOnReplicaAt: at}}}
	}
	merged := mergeStatements(map[string]Statements{
		"a1": answer(1, "old"), "a2": answer(3, "present"), "a3": answer(2, "old"),
	}, nil)
	if got := merged.Statements[0].NotOnReplica; got != "present" {
		t.Errorf("got %q", got)
	}
}

// A quoted identifier may hold anything. It stays text as the page is first sent, and as its script refreshes it.
func TestStatementsStayTextInABrowser(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const markup = `"</code></table><img id=made src=x onerror='window.ran=1'><script>window.ran=1</script>&amp;"`
	var text atomic.Pointer[string]
	text.Store(new("select " + markup + " from t"))
	s := newSetup(t, small(t))
	s.deps.Statements = func(context.Context, StatementQuestion) (map[string]Statements, []string) {
		sums := StatementSums{Calls: 4, Errors: 1, Hits: 2, TimeMS: 1234, SavedMS: 56}
		return map[string]Statements{"a1": {All: sums, Statements: []Statement{
			{ID: "1", Text: *text.Load(), StatementSums: sums, Routes: map[string]uint64{"shard": 4}, Refused: markup},
			{ID: "2", Text: "select " + strings.Repeat("a_long_name", 90), Routes: map[string]uint64{"cache": 1}},
		}}}, nil
	}
	server := s.server(t)
	start(t, server)
	tab, err := realbrowser.T(t).NewTab(realbrowser.Look{Width: 1400, Height: 1000})
	if err != nil {
		t.Fatal(err)
	}
	l := looking{t, tab}
	l.check(tab.Open("http://" + server.Addr() + "/ring"))
	for range 2 {
		want := strconv.Quote(*text.Load())
		l.await(`(c => c?.textContent === ` + want + ` && c.title === ` + want + `)(document.querySelector(".statements code"))`)
		l.await(`document.querySelector(".statements .hint").textContent === ` + strconv.Quote("refused: "+markup))
		l.await(`!window.ran && !document.querySelector("#made, .statements code *, .statements .hint *")`)
		text.Store(new("update " + markup + " set a = ?"))
	}
	l.await(`(e => e.scrollWidth <= e.clientWidth)(document.querySelector(".statements"))`)
	l.findings("light", unreadable)
	l.findings("for screen readers", unnamed)
	l.check(tab.Look(realbrowser.Look{Width: 390, Height: 800}))
	l.await(`innerWidth === 390 && (` + spilling + `).length === 0`)
	l.quiet()
}
