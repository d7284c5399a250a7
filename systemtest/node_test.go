package systemtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The clients of Node.js, in the versions that systemtest/node/package-lock.json names, with their default options.
func TestNodeClients(t *testing.T) {
	rig.Soak(t)
	c := shared(t)
	dir := rig.NodeProject(t, "node")
	own := c.extra(t).MustStart()
	control := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := restart(r.Context(), own, r.URL.Query().Get("how")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	t.Cleanup(control.Close)
	for i, suite := range []string{"ioredis", "noderedis"} {
		t.Run(suite, func(t *testing.T) {
			out := node(t, dir, []string{
				"RINGSIDE=" + c.Sidecars[i].Redis, "RINGSIDE_MINE=" + own.Redis, "RINGSIDE_RESTART=" + control.URL,
				fmt.Sprintf("RINGSIDE_ROWS=%d", 3730+10*i),
			}, "node", "--test-reporter=tap", suite+".mjs")
			if !strings.Contains(out, "\n# fail 0\n") || strings.Contains(out, "\n# pass 0\n") || !strings.Contains(out, "\n# skipped 0\n") {
				t.Errorf("the suite printed\n%s", out)
			}
		})
	}
}

// node runs a program in dir and returns what it printed.
func node(t *testing.T, dir string, environment []string, args ...string) string {
	t.Helper()
	return rig.Command{Dir: dir, Env: environment}.Run(t, args...).Succeeds().Stdout
}
