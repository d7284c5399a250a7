package rig

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"

	"ringside/internal/local/realpg"
	"ringside/internal/rig/internal/slots"
)

// A run is this test binary's part in a run of the tests. Under plain go test, the binary is a run by itself.
type run struct {
	dir     slots.Dir
	permits *permits
	servers serverPool
	shared  sharedClusters
	exit    cleanups
}

var current *run

// Main is the TestMain of a package that uses servers or the program. It also fails if the tests leave a goroutine.
func Main(m *testing.M) {
	logging.Disable() // go-redis would print each dial of a server that a test has stopped
	current = &run{}
	code, err := 1, current.join()
	if err == nil {
		code = m.Run()
	}
	if err = errors.Join(err, current.exit.run()); err == nil && code == 0 {
		// A go-redis pool whose server was down, and a probe of memberlist, outlive their Close by seconds.
		err = Poll(Limit/4, func() error { return goleak.Find() })
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, slots.FailedAround, err)
		code = 1
	}
	os.Exit(code)
}

func (r *run) join() (err error) {
	var slot int
	if r.dir = slots.Dir(os.Getenv(slots.DirVar)); r.dir != "" {
		slot, err = strconv.Atoi(os.Getenv(slots.SlotVar))
	} else {
		slot, err = r.create()
	}
	r.permits = newPermits(r.dir, slot)
	if flag.Parse(); flag.Lookup("test.fuzz").Value.String() != "" {
		return err // -parallel is the number of fuzzing processes
	}
	// Permits limit the parallel tests. A second limit would let tests that wait for a permit block the subtests of a
	// test that has one.
	return errors.Join(err, flag.Set("test.parallel", "1024"))
}

// create does for a single binary what the runner does for all.
func (r *run) create() (slot int, err error) {
	dir, err := os.MkdirTemp("", "ringside-run-")
	if err != nil {
		return 0, err
	}
	r.dir = slots.Dir(dir)
	r.exit.add(func() { r.exit.fail(os.RemoveAll(dir)) })
	slot, release, err := r.dir.TryAcquire()
	if err != nil {
		return 0, err
	}
	r.exit.add(release)
	if os.Getenv(realpg.TemplatesVar) == "" {
		err = os.Setenv(realpg.TemplatesVar, dir)
	}
	return slot, err
}

// runOf returns the run for a test that is about to start processes, which the fast tier does not do.
func runOf(t testing.TB) *run {
	t.Helper()
	if current == nil {
		t.Fatal("the package needs: func TestMain(m *testing.M) { rig.Main(m) }")
	}
	Slow(t)
	return current
}

// Must fails the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
