package cache

import (
	"errors"
	"testing"
)

func TestCleanErrorNamesEachServerOnce(t *testing.T) {
	err := &CleanError{Refs: []Ref{{Server: "c1"}, {Server: "c2"}, {Server: "c1"}}, Err: errors.New("timeout")}
	if want := "written, but the cached copy on c1, c2 could not be cleaned: timeout"; err.Error() != want {
		t.Errorf("%q, want %q", err, want)
	}
}
