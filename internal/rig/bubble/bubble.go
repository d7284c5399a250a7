package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// running admits one bubble at a time, since the end of one would give the processors back to another.
var running sync.Mutex

// Test is synctest.Test on one processor. Parallel tests of the same binary share that processor meanwhile.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	running.Lock()
	defer running.Unlock()
	processors := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(processors)
	synctest.Test(t, test)
}
