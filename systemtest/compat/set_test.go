package compat

import (
	"maps"
	"slices"
	"testing"
)

// A set holds what a build offers, one line for each thing, worded for a test's complaint.
type set map[string]bool

// without returns, sorted, what s has and other lacks.
func (s set) without(other set) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(item string) bool { return other[item] })
}

// wantKept fails for each item of the release that the present build lacks. The sample is an item that the release is
// known to have: without it, a parser that found nothing would pass.
func wantKept(t *testing.T, release, present set, sample string) {
	t.Helper()
	if !release[sample] {
		t.Fatalf("%q is not among what was found in the release: %q", sample, release.without(nil))
	}
	for _, item := range release.without(present) {
		t.Errorf("the release has it, the present build does not: %s", item)
	}
	t.Logf("%d items of the release were looked for", len(release))
}
