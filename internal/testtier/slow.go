package testtier

import "testing"

// Slow leaves a test out of the fast tier. Call it first in a test that takes more than a few seconds.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skipf("slow: `make test` runs it")
	}
}
