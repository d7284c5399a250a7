package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// differ returns an error unless got is what is wanted.
func differ(what, got, want string) error {
	if got == want {
		return nil
	}
	return fmt.Errorf("%.300s\n got: %.2000s\nwant: %.2000s", what, got, want)
}
