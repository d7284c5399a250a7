package proxy

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The worker dispatches and routes. A new feature is a part with its own state, not more methods of the worker.
func TestNoTypeHasTooManyMethods(t *testing.T) {
	most := map[string]int{"worker": 160, "client": 75} // and 60 for any other type
	names, err := filepath.Glob("*.go")
	rig.Must(t, err)
	methods := map[string]int{}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		rig.Must(t, err)
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				methods[strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")]++
			}
		}
	}
	if methods["worker"] == 0 {
		t.Fatal("no method of worker was found")
	}
	for name, n := range methods {
		if limit := cmp.Or(most[name], 60); n > limit {
			t.Errorf("%s has %d methods, want at most %d", name, n, limit)
		}
	}
}
