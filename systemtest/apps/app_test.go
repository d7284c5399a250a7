package apps

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// An app is a running program of testdata.
type app struct {
	t     *testing.T
	cmd   *exec.Cmd
	input io.WriteCloser
	done  chan struct{} // closed when it has ended
	err   error         // how it has ended; read it after done

	stdout, stderr transcript
}

// startApp starts a program with more variables in its environment. The program and its children end with the test.
func startApp(t *testing.T, command []string, env ...string) *app {
	t.Helper()
	a := &app{t: t, cmd: exec.Command(command[0], command[1:]...), done: make(chan struct{})}
	a.cmd.Env, a.cmd.Stdout, a.cmd.Stderr = append(os.Environ(), env...), &a.stdout, &a.stderr
	a.cmd.SysProcAttr, a.cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	var err error
	a.input, err = a.cmd.StdinPipe()
	must(t, err)
	must(t, a.cmd.Start())
	go func() {
		defer close(a.done)
		a.err = a.cmd.Wait()
	}()
	t.Cleanup(func() {
		if !t.Failed() && a.ended() {
			return
		}
		_ = syscall.Kill(-a.cmd.Process.Pid, syscall.SIGKILL) // fails if all of them have ended
		<-a.done
		t.Logf("%q printed:\n%s%s", command, a.stdout.tail(), a.stderr.tail())
	})
	return a
}

func (a *app) ended() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// wait returns when the program has ended with status 0.
func (a *app) wait() {
	a.t.Helper()
	await(a.t, "the program has ended", a.ended)
	must(a.t, a.err)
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

// tail returns as much as is worth logging.
func (tr *transcript) tail() string {
	text := tr.String()
	return text[max(0, len(text)-3000):]
}

func nodeCommand(t *testing.T, script string) []string {
	t.Helper()
	return []string{"node", filepath.Join(nodeApps(t), script)}
}

func rubyCommand(t *testing.T, script string) []string {
	t.Helper()
	return []string{ruby(t), filepath.Join("testdata/sidekiq", script)}
}
