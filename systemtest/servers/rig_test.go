package servers

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/childproc"
)

// waitLimit bounds every wait. Only a failing test reaches it, however busy the machine is.
const waitLimit = 90 * time.Second

// A rig is what one test owns: its processes and their output.
type fixture struct {
	*testing.T
	log *journal
}

// newRig makes the test a parallel one.
func newRig(t *testing.T) *fixture {
	t.Parallel()
	r := &fixture{T: t, log: &journal{}}
	t.Cleanup(r.checkOutput)
	return r
}

// eachCase runs test once for each case, on a rig of its own.
func eachCase[T any](t *testing.T, cases map[string]T, test func(r *fixture, c T)) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) { test(newRig(t), cases[name]) })
	}
}

// withAndWithoutRows runs test for both kinds of cluster: with a catalog and a shard, and with cache servers only.
func withAndWithoutRows(t *testing.T, test func(r *fixture, rows bool)) {
	eachCase(t, map[string]bool{"rows": true, "no rows": false}, test)
}

// checkOutput fails if a process has crashed, and shows what the processes of a failed test printed last.
func (r *fixture) checkOutput() {
	printed := r.log.String()
	for _, never := range []string{"panic:", "fatal error:"} {
		if _, rest, found := strings.Cut(printed, never); found {
			r.Errorf("a process printed %s%.4000s", never, rest)
		}
	}
	if r.Failed() {
		r.Logf("the processes printed:\n... %s", printed[max(0, len(printed)-12000):])
	}
}

func (r *fixture) freePort() int {
	r.Helper()
	port, err := childproc.FreePort()
	r.must(err)
	return port
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func (r *fixture) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// eventually repeats check until it returns nil; at the limit the test fails with the last error.
func (r *fixture) eventually(check func() error) {
	r.Helper()
	for deadline := time.Now().Add(waitLimit); ; time.Sleep(100 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			r.Fatalf("still after %v: %v", waitLimit, err)
		}
	}
}

// background repeats step on a goroutine until the test calls stop, or ends.
func (r *fixture) background(pause time.Duration, step func()) (stop func()) {
	quit, done := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(done)
		for {
			step()
			select {
			case <-quit:
				return
			case <-time.After(pause):
			}
		}
	}()
	stop = func() {
		select {
		case quit <- struct{}{}:
		default:
		}
		<-done
	}
	r.Cleanup(stop)
	return stop
}

// containsAll reports whether text has each of the parts.
func containsAll(text string, parts ...string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// equal is a check for eventually.
func equal[T comparable](got, want T) error {
	if got != want {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return nil
}
