package keycopy

import (
	"errors"
	"fmt"
)

// ErrChanged says that the key changed its type or shape so that the copy could not be finished. The caller tries
// again.
var ErrChanged = errors.New("keycopy: the key changed during the copy")

// ErrLost says that the destination has lost what was staged so far. Stage returns it inside an *Error.
var ErrLost = errors.New("the staged key expired or was evicted between two pieces")

var (
	errAbsent   = errors.New("the key is absent") // Stage turns it into Result.Found == false
	errSameName = errors.New("keycopy: the staged key is the key itself; it needs another name or another server")
)

// UnfitError says that a key cannot be carried by value to this destination, so that another try will not help.
// Stage returns it as a pointer.
type UnfitError struct {
	Key    string
	Type   string // as TYPE names it
	Reason string
}

func (e *UnfitError) Error() string {
	return fmt.Sprintf("keycopy: key %q of type %s cannot be copied by value: %s", e.Key, e.Type, e.Reason)
}

// Error says which server failed or refused a command. Stage returns it as a pointer.
type Error struct {
	Destination bool // false: the source
	Err         error
}

func (e *Error) Error() string {
	if e.Destination {
		return "keycopy: destination: " + e.Err.Error()
	}
	return "keycopy: source: " + e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }
