package examples

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// terminal runs command lines through a shell, as a user types them.
type terminal struct {
	dir string
	env []string
}

// run runs a line to its end, which must be a success, and returns what it printed.
func (term terminal) run(t *testing.T, line string) string {
	t.Helper()
	return run(t, term.dir, term.env, "/bin/sh", "-c", line)
}

// export runs a line that exports one variable, and keeps its value for the later lines.
func (term *terminal) export(t *testing.T, line string) {
	t.Helper()
	name, _, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
	term.env = append(term.env, name+"="+term.run(t, line+` && printf %s "$`+name+`"`))
}

// job is a command that runs until it is interrupted.
type job struct {
	*childproc.Process
	log string
}

// start starts a line that is one command. The end of the test interrupts it.
func (term terminal) start(t *testing.T, line string) job {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	proc, err := childproc.Start(childproc.Options{
		Path: "/bin/sh", Args: []string{"-c", "exec " + line}, Dir: term.dir, Env: slices.Concat(os.Environ(), term.env),
		Log: log, DeathSignal: syscall.SIGINT,
	})
	if err != nil {
		t.Fatal(err)
	}
	j := job{proc, log.Name()}
	t.Cleanup(func() {
		defer log.Close()
		if j.Running() {
			_ = syscall.Kill(-j.PID(), syscall.SIGINT) // as Ctrl-C does; it may have ended meanwhile
			j.wait(t)
		}
		if t.Failed() {
			t.Logf("%s printed:\n%s", line, read(t, j.log))
		}
	})
	return j
}

// wait returns when the job has ended.
func (j job) wait(t *testing.T) {
	t.Helper()
	select {
	case <-j.Done():
	case <-time.After(rig.Limit):
		t.Fatalf("the job did not end, and was killed (%v)", j.Kill())
	}
}

// printed waits until the job has printed a match, and returns the match and its groups.
func (j job) printed(t *testing.T, pattern string) (found []string) {
	t.Helper()
	re := regexp.MustCompile(pattern)
	rig.Await(t, pattern, func() bool {
		found = re.FindStringSubmatch(read(t, j.log))
		if found == nil && !j.Running() {
			t.Fatalf("the job ended before it printed %s", pattern)
		}
		return found != nil
	})
	return found
}
