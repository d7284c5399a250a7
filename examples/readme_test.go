package examples

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/localcluster"
)

// sidecarIsReady matches the line that a sidecar logs when it serves clients.
const sidecarIsReady = `msg=ready`

// step is a command of the README, and the lines that are shown as its output.
type step struct {
	line   string
	output []string
}

// steps reads all code blocks. In a block `sh` each line is a command. In a block `console` a command follows "$ ", and
// the other lines are output, in which "..." stands for any text. A comment is no part of a command.
func steps(markdown string) (all []step, err error) {
	comment := regexp.MustCompile(`\s+# .*`)
	block := ""
	for line := range strings.Lines(markdown) {
		line = strings.TrimSpace(line)
		language, isFence := strings.CutPrefix(line, "```")
		command, hasPrompt := strings.CutPrefix(line, "$ ")
		switch {
		case isFence && block != "":
			block = ""
		case isFence && (language == "sh" || language == "console"):
			block = language
		case isFence:
			return nil, fmt.Errorf("the test cannot run a block that begins with %s: make it sh or console", line)
		case block == "" || line == "":
		case block == "sh" || hasPrompt:
			all = append(all, step{line: comment.ReplaceAllString(command, "")})
		case len(all) == 0:
			return nil, fmt.Errorf("%q is output of no command", line)
		default:
			last := &all[len(all)-1]
			last.output = append(last.output, strings.Split(line, "...")...)
		}
	}
	return all, nil
}

func TestStepsAreRead(t *testing.T) {
	got, err := steps("text\n```sh\nmake x   # why\n```\n$ text\n```console\n$ a 'b#c'\nd...e\n\n$ f\n```\n")
	want := []step{{line: "make x"}, {"a 'b#c'", []string{"d", "e"}}, {line: "f"}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%q, %v", got, err)
	}
	for _, unknown := range []string{"```\nringside x\n```\n", "```sql\nselect 1\n```\n", "```console\nringside x\n```\n"} {
		if _, err := steps(unknown); err == nil {
			t.Errorf("%q was accepted", unknown)
		}
	}
}

// TestTheReadmeAndTheDemoRunAsPrinted runs every command of the README in its order, and then every command that the
// demo prints. It runs the program that `make install` has installed, in an empty folder. Only addresses are replaced.
func TestTheReadmeAndTheDemoRunAsPrinted(t *testing.T) {
	t.Parallel()
	readme := read(t, "../README.md")
	all, err := steps(readme)
	if err != nil {
		t.Fatal(err)
	}
	u := newUser(t)
	for _, s := range all {
		said(t, u.follow(t, u.localize(s.line)), s.output...)
	}
	if u.demo.Process == nil {
		t.Fatal("the README does not start the demo")
	}
	for _, link := range regexp.MustCompile(`<(http://127[^>]*)>`).FindAllStringSubmatch(readme, -1) {
		res, err := http.Get(u.localize(link[1]))
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", link[1], res.Status)
		}
	}
	runHints(t, u.term, u.demo)
	bringBack(t, u.term, u.demo)
}

// user follows the README.
type user struct {
	clone checkout
	term  terminal
	base  int // the demo's --base-port
	demo  job
}

func newUser(t *testing.T) *user {
	t.Helper()
	base, reservation, err := localcluster.ReserveBase(localcluster.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reservation.Close() }) // it has accepted nothing
	// The demo must quote this folder in the commands that it prints.
	prefix, temp := t.TempDir(), filepath.Join(t.TempDir(), "it's here")
	if err := os.Mkdir(temp, 0o755); err != nil {
		t.Fatal(err)
	}
	u := &user{clone: newCheckout(t), base: base}
	u.clone.env = append(u.clone.env, "PREFIX="+prefix)
	u.term = terminal{t.TempDir(), []string{"PATH=" + prefix + "/bin:" + os.Getenv("PATH"), "TMPDIR=" + temp}}
	return u
}

// localize replaces the README's addresses by those of the test's servers.
func (u *user) localize(text string) string {
	return regexp.MustCompile(`\b16[0-4]\d\d\b`).ReplaceAllStringFunc(text, func(port string) string {
		n, _ := strconv.Atoi(port) // it is digits
		return strconv.Itoa(n - localcluster.DefaultOptions().BasePort + u.base)
	})
}

// follow runs one command and returns what it printed.
func (u *user) follow(t *testing.T, line string) string {
	t.Helper()
	switch {
	case line == "make install":
		return u.clone.make(t, "install")
	case line == "make test" || line == "make test-fast": // this test is a part of what they run
		return u.clone.make(t, "--dry-run", strings.TrimPrefix(line, "make "))
	case line == "ringside demo":
		u.demo = u.term.start(t, line+demoFlags(u.base))
		return u.demo.printed(t, `(?s).*\nready .*`)[0]
	case strings.HasPrefix(line, "redis-cli -p "):
		return u.term.run(t, strings.Replace(line, " ", " --no-raw -e ", 1)) // prints as on a terminal; an error fails
	}
	t.Fatalf("the test has no way to run this command of the README: %s", line)
	return ""
}
