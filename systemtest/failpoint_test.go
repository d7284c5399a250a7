package systemtest

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The points at which tests let the program fail, and the rules that they leave out, are not in the product: not a symbol is left of them.
func TestTheProductHasNoFailpoints(t *testing.T) {
	symbols := rig.Command{}.Run(t, "go", "tool", "nm", rig.Program(t)).Succeeds().Stdout
	if !strings.Contains(symbols, "ringside/cache.") {
		t.Error("there are no symbols to look at")
	}
	for line := range strings.Lines(symbols) {
		if strings.Contains(line, "failpoint") {
			t.Error(line)
		}
	}
}
