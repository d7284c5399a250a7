package examples

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/childproc"
	"ringside/internal/localcluster"
)

// sidecarIsReady matches the line that a sidecar logs when it serves clients.
const sidecarIsReady = `msg=ready`

// user follows the README.
type user struct {
	clone checkout
	term  terminal
	own   ownServers

	base                 int // the demo's --base-port
	redis, admin, gossip int // the ports of the sidecar in front of the user's own servers

	demo, sidecar job
	cachedARow    bool // when the sidecar was stopped
}

func newUser(t *testing.T) *user {
	t.Helper()
	base, reservation, err := localcluster.ReserveBase(localcluster.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reservation.Close() }) // it has accepted nothing
	u := &user{clone: newCheckout(t), own: startOwnServers(t), base: base}
	for _, port := range []*int{&u.redis, &u.admin, &u.gossip} {
		if *port, err = childproc.FreePort(); err != nil {
			t.Fatal(err)
		}
	}
	// The demo must quote its folder in the commands that it prints.
	prefix, temp := t.TempDir(), filepath.Join(t.TempDir(), "it's here")
	if err := os.Mkdir(temp, 0o755); err != nil {
		t.Fatal(err)
	}
	u.clone.env = append(u.clone.env, "PREFIX="+prefix)
	// psql need not be in PATH, but it is beside pg_dump.
	u.term = terminal{t.TempDir(), []string{
		"PATH=" + prefix + "/bin:" + os.Getenv("PATH") + ":" + filepath.Dir(u.own.pgDump),
		"TMPDIR=" + temp, "PSQLRC=" + os.DevNull,
		"STATE_DIRECTORY=", "XDG_STATE_HOME=" + t.TempDir(), fmt.Sprintf("RINGSIDE_ADMIN=127.0.0.1:%d", u.admin),
	}}
	return u
}

// localize replaces the README's addresses by those of the test's servers. Only the demo's DSN has a password.
func (u *user) localize(text string) string {
	address := regexp.MustCompile(`redis://\S+|postgres://app@\S+|\b(6380|6381|16[0-4]\d\d)\b`)
	return address.ReplaceAllStringFunc(text, func(found string) string {
		switch scheme, _, _ := strings.Cut(found, ":"); scheme {
		case "redis":
			return "redis://" + u.own.redis.Options().Addr
		case "postgres":
			return childproc.CommandLine(u.own.database.DSN)
		case "6380":
			return strconv.Itoa(u.redis)
		case "6381":
			return strconv.Itoa(u.admin)
		}
		port, _ := strconv.Atoi(found) // it is digits
		return strconv.Itoa(port - localcluster.DefaultOptions().BasePort + u.base)
	})
}

// follow runs one command and returns what it printed.
func (u *user) follow(t *testing.T, line string) string {
	t.Helper()
	switch {
	case line == "make install":
		return u.clone.make(t, "install")
	case line == "make test" || line == "make test-fast": // either would run tests again
		return u.clone.make(t, "--dry-run", strings.TrimPrefix(line, "make "))
	case line == "ringside demo":
		u.demo = u.term.start(t, fmt.Sprintf("%s --rows 5000 --base-port %d", line, u.base))
		return u.demo.printed(t, `(?s).*\nready .*`)[0]
	case strings.HasPrefix(line, "redis-cli -p "):
		return u.term.run(t, strings.Replace(line, " ", " --no-raw -e ", 1)) // prints as on a terminal; an error fails
	case strings.HasPrefix(line, "ringside init "):
		return u.term.run(t, fmt.Sprintf("%s --listen 127.0.0.1:%d --admin 127.0.0.1:%d --gossip 127.0.0.1:%d",
			line, u.redis, u.admin, u.gossip))
	case strings.HasPrefix(line, "psql postgres://"):
		return u.term.run(t, line)
	case strings.HasPrefix(line, "ringside doctor ") || line == "ringside status":
		return u.term.run(t, line)
	case strings.HasPrefix(line, "ringside serve -c ") && strings.HasSuffix(line, " &"):
		u.sidecar = u.term.start(t, strings.TrimSuffix(line, " &"))
		return u.sidecar.printed(t, `(?s).*`+sidecarIsReady+`.*`)[0]
	case line == "kill $!" && u.sidecar.Process != nil:
		u.cachedARow = u.own.caches(t, "MARY")
		if err := u.sidecar.Stop(syscall.SIGTERM, limit); err != nil || u.sidecar.Err() != nil {
			t.Fatalf("%s: %v, %v", line, err, u.sidecar.Err())
		}
		return ""
	case strings.HasPrefix(line, "ringside uninstall "):
		return u.term.run(t, "echo yes | "+line)
	}
	t.Fatalf("the test has no way to run this command of the README: %s", line)
	return ""
}
