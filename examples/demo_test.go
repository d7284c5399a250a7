package examples

import (
	"encoding/json"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// runHints runs all that the demo has suggested since it was ready.
func runHints(t *testing.T, term terminal, demo job) {
	t.Helper()
	results := []string{"4", "INSERT 0 1", "OK", "UPDATE 1", `"name":"Ada"`, "spare is active", "5000 keys"}
	commands := hints(t, demo)
	if len(commands) != len(results) {
		t.Fatalf("the test knows the results of %d commands, and the demo has printed %q", len(results), commands)
	}
	for i, line := range commands {
		if strings.Contains(line, " loadtest ") {
			line += " --duration 1s"
		}
		said(t, term.run(t, line), results[i])
	}
}

// hints returns the commands that the demo prints when it is ready.
func hints(t *testing.T, demo job) (commands []string) {
	t.Helper()
	for hint := range strings.Lines(demo.printed(t, `(?s)\nready [^\n]*\n(.*--warm\n)`)[1]) {
		_, command, _ := strings.Cut(strings.TrimSpace(hint), ": ")
		commands = append(commands, command)
	}
	return commands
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
