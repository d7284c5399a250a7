package operator

import (
	"errors"
	"testing"
)

// A file that was written for the next restart must not fail the status that a rollout asks before it.
func TestARejectedReloadIsAProblemOnlyIfItWasAskedFor(t *testing.T) {
	rejected := errors.New("loops cannot be changed")
	for err, want := range map[error][2]int{nil: {0, 0}, rejected: {1, 0}, UnaskedReloadError{rejected}: {0, 1}} {
		if f := reloadFindings("a1", err); [2]int{len(f.Problems), len(f.Warnings)} != want {
			t.Errorf("%#v: %+v", err, f)
		}
	}
}
