package slots

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// maxLoad is the load average, per processor, above which a machine counts as overloaded.
const maxLoad = 5

// Overloaded reports whether the machine's load average is above maxLoad. A system without /proc never is.
func Overloaded() bool {
	text, _ := os.ReadFile("/proc/loadavg")
	var load float64
	_, err := fmt.Sscan(string(text), &load)
	return err == nil && load > float64(maxLoad*runtime.NumCPU())
}

// Throttle lets one caller per processor go on at any load, and holds further ones back while overloaded is true, as
// make's --load-average does. The caller calls release when its test has ended.
//
// A test's clients do not slow down with the machine. So on a slow one, Count clusters leave each other so little
// processor time that a sidecar sheds requests, as it should, and the tests fail.
func (d Dir) Throttle(overloaded func() bool) (release func(), err error) {
	for {
		time.Sleep(PollInterval) // first, or the next test of the binary that has just released a lock would always win
		for i := range runtime.NumCPU() {
			release, err := d.lock("throttle-"+strconv.Itoa(i), syscall.LOCK_NB)
			if !errors.Is(err, syscall.EWOULDBLOCK) {
				return release, err
			}
		}
		if !overloaded() {
			return func() {}, nil
		}
	}
}
