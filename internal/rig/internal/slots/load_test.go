package slots

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAnOverloadedMachineRunsOneTestPerProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, processors := Dir(t.TempDir()), runtime.NumCPU()
		var overloaded atomic.Bool
		overloaded.Store(true)
		running := make(chan func(), processors+3)
		for range cap(running) {
			go func() {
				release, err := dir.Throttle(overloaded.Load)
				if err != nil {
					t.Error(err)
					return
				}
				running <- release
			}()
		}
		want := func(when string, n int) {
			t.Helper()
			if time.Sleep(10 * PollInterval); len(running) != n {
				t.Errorf("%s, %d tests run, want %d", when, len(running), n)
			}
		}
		want("under overload", processors)
		(<-running)()
		want("after one has ended", processors)
		overloaded.Store(false)
		want("after the overload", processors+2)
		for len(running) > 0 {
			(<-running)()
		}
	})
}
