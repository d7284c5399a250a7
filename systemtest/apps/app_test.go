package apps

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// An app is a running program of testdata.
type app struct {
	*childproc.Process
	t      *testing.T
	input  *os.File // what the program reads at descriptor 3
	output transcript
}

// startApp starts a program with more variables in its environment. The program and its children end with the test.
func startApp(t *testing.T, command []string, env ...string) *app {
	t.Helper()
	programsEnd, input, err := os.Pipe()
	rig.Must(t, err)
	a := &app{t: t, input: input}
	a.Process, err = childproc.Start(childproc.Options{
		Path: command[0], Args: command[1:], Env: append(os.Environ(), env...),
		Log: &a.output, Files: []*os.File{programsEnd},
	})
	rig.Must(t, errors.Join(err, programsEnd.Close()))
	t.Cleanup(func() {
		_ = input.Close() // the test may have closed it
		if a.Running() {
			rig.Must(t, a.KillTree())
		}
		if t.Failed() {
			t.Logf("%q printed:\n%s", command, a.Output())
		}
	})
	return a
}

// wait returns when the program has ended with status 0.
func (a *app) wait() {
	a.t.Helper()
	rig.Await(a.t, "the program has ended", func() bool { return !a.Running() })
	rig.Must(a.t, a.Err())
}

// A transcript collects what a program prints. It may be read meanwhile.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (tr *transcript) Write(p []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.Write(p)
}

func (tr *transcript) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.String()
}

func nodeCommand(t *testing.T, script string) []string {
	t.Helper()
	return []string{"node", filepath.Join(nodeApps(t), script)}
}

func rubyCommand(t *testing.T, script string) []string {
	t.Helper()
	return []string{ruby(t), filepath.Join("testdata/sidekiq", script)}
}
