package examples

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// TestTheTutorialRunsAsPrinted runs the tutorial's commands on servers with passwords, and compares their output with
// the page's. Afterwards the user's database and Redis are as they were.
func TestTheTutorialRunsAsPrinted(t *testing.T) {
	t.Parallel()
	section := strings.Split(read(t, "../docs/start/tutorial.md"), "\n## ") // the index is the step's number
	t.Run("all steps", func(t *testing.T) {
		t.Parallel()
		u := newTutorialUser(t)
		u.follow(t, section[0]+section[1], u.enter)
		u.leavesNoTrace(t, section[2:]...)
	})
	t.Run("without a superuser", func(t *testing.T) {
		rig.Soak(t)
		t.Parallel()
		said(t, section[1], "you can still do steps 2, 3 and 6")
		newTutorialUser(t).leavesNoTrace(t, section[0], section[2], section[3], section[6])
	})
}

// tutorialUser has the program, and servers with data.
type tutorialUser struct {
	user
	own        *ownServers
	sidecar    job
	cachedARow bool
}

func newTutorialUser(t *testing.T) *tutorialUser {
	t.Helper()
	u := &tutorialUser{own: startOwnServers(t)}
	addresses := []string{"127.0.0.1:6379", u.own.redis.Options().Addr, "5432", strconv.Itoa(u.own.postgres.Port())}
	for _, printed := range []string{"6380", "6381", "6432", "7946"} {
		port, err := childproc.FreePort()
		if err != nil {
			t.Fatal(err)
		}
		addresses = append(addresses, printed, strconv.Itoa(port))
	}
	u.localize = strings.NewReplacer(addresses...).Replace
	u.term = newTerminal(t, filepath.Dir(rig.Program(t)), u.own.postgres.Programs())
	u.term.env = append(u.term.env, u.localize("RINGSIDE_ADMIN=127.0.0.1:6381"))
	return u
}

// leavesNoTrace follows sections that cache a row and end with the servers as they were.
func (u *tutorialUser) leavesNoTrace(t *testing.T, sections ...string) {
	t.Helper()
	dump, keys := u.own.dump(t), u.own.keys(t)
	for _, section := range sections {
		u.follow(t, section, u.enter)
	}
	if !u.cachedARow {
		t.Error("the tutorial has not cached a row of the user's database")
	}
	if got := u.own.dump(t); got != dump {
		t.Errorf("pg_dump was\n%s\nand is\n%s", dump, got)
	}
	if got := u.own.keys(t); !slices.Equal(got, keys) {
		t.Errorf("the keys were %q and are %q", keys, got)
	}
	if slots := u.own.asSuperuser(t, "select slot_name from pg_replication_slots"); slots != "" {
		t.Errorf("replication slots are left: %s", slots)
	}
}

// enter runs one command and returns what it printed.
func (u *tutorialUser) enter(t *testing.T, line string) string {
	t.Helper()
	const asSuperuser, inBackground = " | sudo -u postgres psql", " 2> ringside.log &"
	switch program, _, _ := strings.Cut(line, " "); {
	case strings.HasSuffix(line, asSuperuser):
		psql := fmt.Sprintf(" | psql -h 127.0.0.1 -p %d -U postgres", u.own.postgres.Port())
		return u.term.run(t, strings.TrimSuffix(line, asSuperuser)+psql)
	case line == "sudo systemctl restart postgresql":
		u.own.restartPostgres(t)
	case program == "export":
		u.term.export(t, line)
	case strings.HasPrefix(line, "ringside init "):
		u.term.run(t, line+u.localize(" --listen 127.0.0.1:6380 --admin 127.0.0.1:6381 --gossip 127.0.0.1:7946"))
		file := filepath.Join(u.term.dir, "ringside.yaml")
		write(t, file, read(t, file)+rig.Patient().YAML(), 0o600)
	case strings.HasPrefix(line, "ringside serve -c ") && strings.HasSuffix(line, inBackground):
		u.sidecar = u.term.start(t, strings.TrimSuffix(line, inBackground))
		u.sidecar.printed(t, sidecarIsReady)
	case line == "kill $! && wait $!" && u.sidecar.Process != nil:
		if err := u.sidecar.Stop(syscall.SIGTERM, rig.Limit); err != nil || u.sidecar.Err() != nil {
			t.Fatalf("%s: %v, %v", line, err, u.sidecar.Err())
		}
	case strings.HasPrefix(line, "ringside uninstall "):
		return u.term.run(t, "echo yes | "+line)
	case slices.Contains([]string{"ringside", "cat", "grep", "sed"}, program):
		return u.term.run(t, line)
	default:
		printed := u.runClient(t, line)
		u.cachedARow = u.cachedARow || u.own.caches(t, "MARY")
		return printed
	}
	return ""
}
