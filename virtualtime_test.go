package ringside_test

import (
	"os"
	"strings"
	"testing"
)

// TestBubblesBeginInOnePlace keeps the crash that package bubble describes out of every package.
func TestBubblesBeginInOnePlace(t *testing.T) {
	for _, e := range readImports(t) {
		if e.imported != "testing/synctest" || e.from == "internal/rig/bubble" {
			continue
		}
		source, err := os.ReadFile(e.file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(source), "synctest.Test(") {
			t.Errorf("%s: synctest.Test can crash the race detector: call bubble.Test of internal/rig/bubble", e.file)
		}
	}
}
