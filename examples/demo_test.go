package examples

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// runHints runs all that the demo has suggested since it was ready.
func runHints(t *testing.T, term terminal, demo job) {
	t.Helper()
	hints := demo.printed(t, `(?s)\nready [^\n]*\n(.*--wait\n)`)[1]
	results := []string{`"name":"user 1"`, "5000 keys", "user 1", "Moby-Dick", "spare is active"}
	lines := slices.Collect(strings.Lines(hints))
	if len(lines) != len(results) {
		t.Fatalf("the test knows the results of %d commands, and the demo has printed:\n%s", len(results), hints)
	}
	for i, hint := range lines {
		_, line, _ := strings.Cut(strings.TrimSpace(hint), ": ")
		if strings.Contains(line, " loadtest ") {
			line += " --duration 1s"
		}
		if strings.HasPrefix(line, "psql ") && !strings.Contains(line, " -c ") {
			line = `echo "select 'user ' || id from users where id = 1" | ` + line // the load test has changed the name
		}
		said(t, term.run(t, line), results[i])
	}
}

// bringBack ends one process of each kind, and runs the command that the demo prints to start it again.
func bringBack(t *testing.T, term terminal, demo job) {
	t.Helper()
	dir := demo.printed(t, `shards in (.*)\n`)[1]
	var processes struct {
		Caches, Shards, Sidecars []struct {
			Name string
			PID  int
		}
	}
	if err := json.Unmarshal([]byte(read(t, dir, "demo.json")), &processes); err != nil {
		t.Fatal(err)
	}
	for _, p := range []struct {
		name  string
		pid   int
		ready string
	}{
		{processes.Caches[0].Name, processes.Caches[0].PID, "Ready to accept connections"},
		{processes.Shards[1].Name, processes.Shards[1].PID, "ready to accept connections"},
		{processes.Sidecars[1].Name, processes.Sidecars[1].PID, sidecarIsReady},
	} {
		if err := syscall.Kill(p.pid, syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		line := demo.printed(t, regexp.QuoteMeta(p.name)+` has ended; to bring it back: (.*)\n`)[1]
		term.start(t, line).printed(t, p.ready)
	}
}
