package admin

import (
	"net/http"
	"strings"
	"testing"

	"ringside/sidecar/topology"
)

func TestReadsShowWholeDatabases(t *testing.T) {
	caches := smallCaches()
	caches[2].RunID = "r3"
	whole := []topology.Database{{Number: 0, Server: "c3"}, {Number: 2, Server: "c1"}}
	top, err := topology.FoundWith(topology.NewID(), caches, smallShards(), whole, false)
	if err != nil {
		t.Fatal(err)
	}
	server := newSetup(t, top).server(t)
	for _, test := range []struct {
		target string
		status int
		want   string
	}{
		{"/ring", http.StatusOK, `"databases":[{"number":0,"state":"whole","server":"c3"},{"number":2,"state":"whole","server":"c1"}]`},
		{"/ring/lookup?key=k", http.StatusOK, `"cache":"c3"`},
		{"/ring/lookup?key=user:1", http.StatusOK, `"keyspace":"user"`},
		{"/ring/lookup?key=user:1&database=2", http.StatusOK, `"keyspace":"plain"`},
		{"/ring/lookup?key=k&database=2", http.StatusOK, `"cache":"c1"`},
		{"/ring/lookup?key=k&database=3", http.StatusOK, `"cache":""`},
		{"/ring/lookup?key=k&database=16", http.StatusBadRequest, "from 0 to 15"},
		{"/ring/lookup?key=k&database=-1", http.StatusBadRequest, "from 0 to 15"},
		{"/ring?format=html", http.StatusOK, `<th scope="row">2</th><td>whole</td><td>c1</td>`},
		{"/ring?format=html&key=k", http.StatusOK, `<dl data-cache="c3"`}, // without a vnode to point at
		{"/ring?format=html&key=k&database=2", http.StatusOK, `<b>c1</b> <span class="dim">whole database 2<`},
		{"/ring?format=html&key=k&database=x", http.StatusOK, "from 0 to 15"},
		{"/ring/preview?drain=c3", http.StatusOK, `"databases":[0]`},
		{"/ring?format=html&drain=c3", http.StatusOK, "Whole databases that would move: 0."},
		{"/databases", http.StatusNotImplemented, "does not offer"},
	} {
		if w := get(server, test.target); w.Code != test.status || !strings.Contains(w.Body.String(), test.want) {
			t.Errorf("%s: status %d, or no %s", test.target, w.Code, test.want)
		}
	}
}
