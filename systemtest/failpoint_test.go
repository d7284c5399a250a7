package systemtest

import (
	"debug/elf"
	"debug/macho"
	"runtime"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The points at which tests let the program fail, and the rules that they leave out, are not in the product: not a symbol is left of them.
func TestTheProductHasNoFailpoints(t *testing.T) {
	if found := failpointSymbols(t, rig.Program(t)); len(found) > 0 {
		t.Errorf("the product has %q", found)
	}
	if len(failpointSymbols(t, rig.FailingProgram(t))) == 0 {
		t.Error("the build with failpoints shows none either")
	}
}

// failpointSymbols reads the file itself, since `go tool nm` is compiled at its first use.
func failpointSymbols(t *testing.T, program string) (names []string) {
	if runtime.GOOS == "darwin" {
		file, err := macho.Open(program)
		rig.Must(t, err)
		defer file.Close()
		for _, s := range file.Symtab.Syms {
			names = append(names, s.Name)
		}
	} else {
		file, err := elf.Open(program)
		rig.Must(t, err)
		defer file.Close()
		symbols, err := file.Symbols()
		rig.Must(t, err)
		for _, s := range symbols {
			names = append(names, s.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, "failpoint") })
}
