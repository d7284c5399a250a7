package rig

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"

	"ringside/internal/rig/internal/slots"
)

// Slow leaves a test that computes for more than half a second out of `make test-fast`. A test that asks the rig for a
// server or a program need not call it.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skipf("`make test` or `make test-faults` runs it")
	}
}

// Soak leaves the rest of a test, or of a subtest, to `make soak`. A test with a fixture of its own calls it after the
// set-up, so that `make test-faults` shows when the fixture is outdated.
//
// The runner finds the tests of that tier by their calls of Soak, SoakIf and Size, so these must stand in the Test
// function itself. The runner refuses any other call.
func Soak(t testing.TB) {
	t.Helper()
	if !soaking() {
		t.Skipf("`make soak` runs it, and so does go test with %s=1", slots.SoakVar)
	}
}

// SoakIf leaves a subtest to `make soak` if long is true, and otherwise keeps it out of that tier. It suits a case that
// would be the same in both, and on which no other case depends.
func SoakIf(t testing.TB, long bool) {
	t.Helper()
	if long {
		Soak(t)
	} else if soaking() {
		t.Skipf("it runs without %s", slots.SoakVar)
	}
}

// Seed returns and logs the seed of a generator: RINGSIDE_SEED, or else the one that `make soak` has drawn, or else 1.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("RINGSIDE_SEED"), os.Getenv(slots.SoakVar), "1"), 10, 64)
	if err != nil {
		t.Fatalf("RINGSIDE_SEED and %s must be numbers: %v", slots.SoakVar, err)
	}
	t.Logf("the seed is %d", seed)
	return seed
}

// Size gives a test two forms: it returns full in `make soak`, and short in the other tiers.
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
