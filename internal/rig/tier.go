package rig

import (
	"fmt"
	"os"
	"testing"

	"ringside/internal/rig/internal/slots"
)

// Slow leaves a test that computes for more than half a second out of `make test-fast`. A test that asks the rig for a
// server or a program need not call it.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skipf("`make test` runs it")
	}
}

// Soak leaves a test, or a subtest, to `make soak`.
//
// The runner finds the tests of that tier by their calls of Soak and Size, so these must stand in the Test function
// itself. The runner refuses any other call.
func Soak(t testing.TB) {
	t.Helper()
	if !soaking() {
		t.Skipf("`make soak` runs it, and so does go test with %s=1", slots.SoakVar)
	}
}

// Size puts a test into both tiers: it returns short in `make test`, and full in `make soak`.
func Size[T any](short, full T) T {
	if soaking() {
		return full
	}
	return short
}

// NotRun skips a test that this machine cannot run. The runner's summary names the test and the reason.
func NotRun(t testing.TB, reason string) {
	t.Helper()
	fmt.Printf("%s%s: %s\n", slots.NotRunPrefix, t.Name(), reason)
	t.SkipNow()
}

func soaking() bool { return os.Getenv(slots.SoakVar) != "" }
