package rig

import (
	"time"
	"unsafe"
)

// AfterSuspension returns what time.Now gives once the machine has been suspended from t on for d: the wall clock has
// advanced, and the monotonic clock has not. t must come from time.Now.
func AfterSuspension(t time.Time, d time.Duration) time.Time {
	// Package time has no way to set the two readings apart, so this relies on its layout, and checks the result.
	type readings struct {
		wall      uint64
		monotonic int64
	}
	resumed := t.Add(d)
	(*readings)(unsafe.Pointer(&resumed)).monotonic -= int64(d)
	if resumed.Sub(t) != 0 || resumed.Round(0).Sub(t) != d {
		panic("rig: the time has no monotonic reading, or the layout of time.Time has changed")
	}
	return resumed
}
