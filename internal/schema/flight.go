package schema

import (
	"context"
	"sync/atomic"
)

// Flight runs one load at a time. Callers share a load, but only one that has begun after their call: an earlier one
// may have missed what they have just committed. It is safe for concurrent use.
type Flight struct {
	begun atomic.Uint64
	turn  chan struct{} // held during a load; guards the fields below
	ended uint64        // the last load that its caller did not cancel
	err   error         // of that load
}

// NewFlight returns a Flight that has begun no load.
func NewFlight() *Flight { return &Flight{turn: make(chan struct{}, 1)} }

// Begun returns the number of the last load that has begun. The first is 1.
func (f *Flight) Begun() uint64 { return f.begun.Load() }

// Do returns the error of load, or of another caller's.
func (f *Flight) Do(ctx context.Context, load func() error) error {
	earlier := f.begun.Load()
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if f.ended > earlier {
		return f.err
	}
	number := f.begun.Add(1)
	err := load()
	if ctx.Err() == nil {
		f.ended, f.err = number, err
	}
	return err
}
