package slots

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// The variables that the runner sets for a test binary.
const (
	DirVar  = "RINGSIDE_RUN"      // the directory of the run
	SlotVar = "RINGSIDE_RUN_SLOT" // the number of the slot that the runner holds for the binary
	SoakVar = "RINGSIDE_SOAK"     // not empty: the soak tier runs, with this seed; a developer may set it for go test
)

// NotRunPrefix begins the line by which a test tells the runner that this machine cannot run it.
const NotRunPrefix = "NOT RUN "

// HeldPrefix begins the log line that has how long a test has held its permit. The time that go test reports includes
// the wait for the permit.
const HeldPrefix = "held a permit for "

// FailedAround begins the line that reports a failure outside all tests, such as a leak.
const FailedAround = "FAIL around the tests:"

// Count is the limit on running clusters. A cluster mostly waits for timers, so a processor carries several. The upper
// bound keeps a run within the ports that childproc.FreePort hands out.
func Count() int { return min(2*runtime.NumCPU()+1, 12) }

// Dir is the directory of a run.
type Dir string

// Postgres is the data directory of a slot's server.
func (d Dir) Postgres(slot int) string { return d.Path("postgres-" + strconv.Itoa(slot)) }

// Path is that of a file of the run.
func (d Dir) Path(name string) string { return filepath.Join(string(d), name) }

// PollInterval is the pause between two calls of TryAcquire.
const PollInterval = 25 * time.Millisecond

// TryAcquire locks a free slot. release is nil if there is none.
func (d Dir) TryAcquire() (slot int, release func(), err error) {
	for slot := range Count() {
		release, err := d.lock("slot-"+strconv.Itoa(slot), syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return slot, release, err
		}
	}
	return 0, nil, nil
}

// TryAcquireMany locks n free slots. If there are fewer, it locks none, and release is nil.
func (d Dir) TryAcquireMany(n int) (release func(), err error) {
	var held []func()
	release = func() {
		for _, one := range held {
			one()
		}
	}
	for range n {
		_, one, err := d.TryAcquire()
		if one == nil {
			release()
			return nil, err
		}
		held = append(held, one)
	}
	return release, nil
}

// Lock waits for a named lock. It excludes other processes of the run, and other callers in this one.
func (d Dir) Lock(name string) (release func(), err error) { return d.lock(name, 0) }

func (d Dir) lock(name string, flags int) (release func(), err error) {
	file, err := os.OpenFile(d.Path(name+".lock"), os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|flags); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return func() { _ = file.Close() }, nil // nothing was written
}
