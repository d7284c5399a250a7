package examples

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/display"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// TestTheReadmeAndTheDemoRunAsPrinted runs every command of the README in its order, and then every command that the
// demo prints. Ports are replaced, and the load tests are shortened.
func TestTheReadmeAndTheDemoRunAsPrinted(t *testing.T) {
	t.Parallel()
	rig.Permit(t)
	readme, u := read(t, "../README.md"), newReadmeUser(t)
	u.follow(t, readme, u.enter)
	for _, target := range regexp.MustCompile("`make ([a-z-]+)`").FindAllStringSubmatch(readme, -1) {
		u.clone.make(t, "--dry-run", target[1]) // it would run tests again
	}
	if u.demo.Process == nil {
		t.Fatal("the README does not start the demo")
	}
	explain := u.localize(`psql postgres://app:app@127.0.0.1:16452/app -c ` +
		`"EXPLAIN (ROUTE) SELECT count(*) FROM books JOIN authors USING (author_id)"`)
	rig.Await(t, "the README's join is cached", func() bool {
		return strings.Contains(u.runClient(t, explain), "its result is cached")
	})
	// One of the demo's hints adds the server that the README has added.
	u.removeSpare(t)
	runHints(t, u.term, u.demo)
	bringBack(t, u.term, u.demo)
}

// readmeUser has a clone and no servers.
type readmeUser struct {
	user
	clone checkout
	base  int // the demo's --base-port
	demo  job
}

func newReadmeUser(t *testing.T) *readmeUser {
	t.Helper()
	base := rig.BasePort(t)
	// The demo must quote its folder in the commands that it prints.
	temp := filepath.Join(t.TempDir(), "it's here")
	if err := os.Mkdir(temp, 0o755); err != nil {
		t.Fatal(err)
	}
	u := &readmeUser{clone: newCheckout(t), base: base}
	u.term = newTerminal(t, rig.Postgres(t).Programs()) // psql need not be in PATH
	u.term.dir = u.clone.dir
	u.term.env = append(u.term.env, u.clone.env...)
	u.term.env = append(u.term.env, "TMPDIR="+temp)
	u.localize = func(text string) string {
		return regexp.MustCompile(`\b16[0-4]\d\d\b`).ReplaceAllStringFunc(text, func(found string) string {
			port, _ := strconv.Atoi(found) // it is digits
			return strconv.Itoa(port - localcluster.DefaultOptions().BasePort + base)
		})
	}
	return u
}

// enter runs one command and returns what it printed.
func (u *readmeUser) enter(t *testing.T, line string) string {
	t.Helper()
	if u.demo.Process != nil && line != "make test" {
		line = u.inDemoFolder(t, line)
		if !strings.Contains(line, " loadtest ") && !slices.Contains(hints(t, u.demo), line) {
			t.Errorf("the demo does not print the README's command %s", line)
		}
	}
	switch {
	case line == "make test":
		return u.clone.make(t, "--dry-run", "test") // it would run tests again
	case strings.HasPrefix(line, "bin/ringside cache add "):
		return u.term.run(t, line)
	case strings.HasPrefix(line, "bin/ringside loadtest "):
		return u.drawChart(t, line)
	case line == "make demo":
		u.demo = u.term.start(t, fmt.Sprintf("%s ARGS='--rows 5000 --base-port %d'", line, u.base))
		return u.demo.printed(t, `(?s).*\nready .*`)[0]
	}
	return u.runClient(t, line)
}

// inDemoFolder puts the demo's folder in the place of the README's DIR.
func (u *readmeUser) inDemoFolder(t *testing.T, line string) string {
	t.Helper()
	dir := u.demo.printed(t, `shards in (.*)\n`)[1]
	return regexp.MustCompile(`DIR/\S+`).ReplaceAllStringFunc(line, func(file string) string {
		return display.ShellLine(dir + strings.TrimPrefix(file, "DIR"))
	})
}

func (u *readmeUser) removeSpare(t *testing.T) {
	t.Helper()
	u.term.run(t, `bin/ringside cache drain spare --wait -c "$TMPDIR"/ringside-*/a1.yaml`)
	u.term.run(t, `bin/ringside cache remove spare --wait -c "$TMPDIR"/ringside-*/a1.yaml`)
}

// drawChart runs the SQL load with earlier events, and makes a picture of its report.
func (u *readmeUser) drawChart(t *testing.T, line string) string {
	t.Helper()
	u.removeSpare(t) // the README asks for a new demo
	scenario := filepath.Join(u.clone.dir, "docs", "join-and-kill.yaml")
	// The rest of the test needs c2, and resuming a process that runs does nothing.
	shorten := strings.NewReplacer("at: 50s", "at: 0s", "at: 70s, do: kill", "at: 1s, do: resume")
	write(t, scenario, shorten.Replace(read(t, scenario)), 0o644)
	printed := u.term.run(t, line+" --duration 2s --rate 100")
	said(t, u.term.run(t, "scripts/chart report.html"), "Hit ratio", ">cache add spare</text>", "Shard reads", "</svg>")
	return printed
}
