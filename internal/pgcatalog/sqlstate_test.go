package pgcatalog

import (
	"fmt"
	"testing"
)

// stateError is a server's error with this SQLSTATE.
type stateError string

func (e stateError) Error() string    { return "SQLSTATE " + string(e) }
func (e stateError) SQLState() string { return string(e) }

// status and doctor report a fault only for an error that recurs.
func TestWhichErrorsRecur(t *testing.T) {
	for _, c := range []struct {
		what  string
		state stateError
		want  bool
	}{
		{"a missing right", "42501", true},
		{"a missing library", "58P01", true},
		{"a failed read of the disk", "58030", false},
		{"a lock timeout", "55P03", false},
		{"a lost connection", "08006", false},
		{"concurrent DDL", "XX000", false},
	} {
		if got := Recurs(fmt.Errorf("shard s1: %w", c.state)); got != c.want {
			t.Errorf("%s (%s): Recurs is %v, want %v", c.what, c.state, got, c.want)
		}
	}
}
