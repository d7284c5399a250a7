package examples

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// sidecarIsReady matches the line that a sidecar logs when it serves clients.
const sidecarIsReady = `msg=ready`

// user follows a page, in an empty folder.
type user struct {
	term terminal
	// localize replaces the page's addresses by those of the test's servers.
	localize func(text string) string
}

// newTerminal has the given folders first in its PATH, and none of the developer's own settings.
func newTerminal(t *testing.T, folders ...string) terminal {
	t.Helper()
	return terminal{t.TempDir(), []string{
		"PATH=" + strings.Join(append(folders, os.Getenv("PATH")), string(filepath.ListSeparator)),
		"PSQLRC=" + os.DevNull, "STATE_DIRECTORY=", "XDG_STATE_HOME=" + t.TempDir(),
	}}
}

// follow gives each command of the text to enter, and compares what that returns with the output that the text shows.
// Then it opens the text's local links.
func (u *user) follow(t *testing.T, text string, enter func(t *testing.T, line string) string) {
	t.Helper()
	text = u.localize(text)
	all, err := steps(text)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range all {
		printed := enter(t, s.line)
		t.Logf("$ %s\n%s", s.line, printed)
		said(t, printed, s.output...)
	}
	for _, link := range regexp.MustCompile(`<(http://127[^>]*)>`).FindAllStringSubmatch(text, -1) {
		res, err := http.Get(link[1])
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", link[1], res.Status)
		}
	}
}

// runClient runs redis-cli or psql. It refuses other commands, and those without an address, so that a new line on a
// page cannot reach the developer's own servers.
func (u *user) runClient(t *testing.T, line string) string {
	t.Helper()
	switch {
	case strings.HasPrefix(line, "redis-cli -p "):
		return u.term.run(t, strings.Replace(line, " ", " --no-raw -e ", 1)) // prints as on a terminal; an error fails
	case strings.HasPrefix(line, "psql postgres://"), strings.HasPrefix(line, "psql $"):
		return u.term.run(t, "set -u; "+line)
	}
	t.Fatalf("the test has no way to run this command: %s", line)
	return ""
}
