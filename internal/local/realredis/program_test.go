package realredis

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheVariableNamesTheProgram(t *testing.T) {
	usual, err := program()
	if err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(t.TempDir(), "other-server")
	t.Setenv(programVariable, other)
	if _, err := Start(t.Context(), Options{}); err == nil || !strings.Contains(err.Error(), programVariable) {
		t.Errorf("a program that is not there: %v", err)
	}
	if err := os.Symlink(usual, other); err != nil {
		t.Fatal(err)
	}
	if s := T(t); s.path != other {
		t.Errorf("%s was started, want %s", s.path, other)
	}
}
