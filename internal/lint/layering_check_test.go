package lint

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// An edge is one import of one file.
type edge struct {
	file     string
	from     string // the file's package, relative to the module's root
	imported string
}

func (e edge) inTest() bool { return strings.HasSuffix(e.file, "_test.go") }

// TestImportsFollowTheTable checks every import of the module against layering_test.go.
func TestImportsFollowTheTable(t *testing.T) {
	edges := readImports(t)
	if len(edges) < 1000 {
		t.Fatalf("only %d imports found: this is not the whole module", len(edges))
	}
	table, outside := floors(), outsides()
	for _, e := range edges {
		if why := violation(e, table, outside); why != "" {
			t.Errorf("%s: imports %s: %s", e.file, e.imported, why)
		}
	}
}

func TestViolationsAreFound(t *testing.T) {
	for e, broken := range map[edge]bool{
		{"ring/a.go", "ring", "fmt"}:                                        false,
		{"ring/a.go", "ring", "net"}:                                        true,
		{"cache/a.go", "cache", "ringside/shard"}:                           false,
		{"cache/a.go", "cache", "ringside/internal/local/realredis"}:        true,
		{"cache/a_test.go", "cache", "ringside/internal/local/realredis"}:   false,
		{"cache/a_test.go", "cache", "ringside/sidecar"}:                    true,
		{"a.go", "sidecar/internal/rows", "ringside/sidecar/proxy"}:         true,
		{"a.go", "sidecar/internal/rows", "ringside/sidecar/admin"}:         true,
		{"unknown/a.go", "unknown", "fmt"}:                                  true,
		{"sidecar/a.go", "sidecar", "github.com/jackc/pgx/v5/pgconn"}:       true,
		{"examples/goredis/a.go", "examples/goredis", "ringside/loadtest"}:  true,
		{"examples/goredis/a.go", "examples/goredis", "ringside/sidecar"}:   false,
		{"sidecar/a_test.go", "sidecar", "github.com/hashicorp/memberlist"}: true,
	} {
		if why := violation(e, floors(), outsides()); (why != "") != broken {
			t.Errorf("%+v: %q", e, why)
		}
	}
}

// violation says why an import is not allowed, or returns "".
func violation(e edge, table map[string]place, outside []outside) string {
	from, ok := placeOf(table, e.from)
	if !ok {
		return "its package is missing from the table in layering_test.go"
	}
	if other, own := strings.CutPrefix(e.imported, "ringside/"); own {
		if from.floor != 0 && slices.Contains(common(), other) {
			return ""
		}
		if slices.Contains(from.may, other) || e.inTest() && testMayImport(table, e.from, other) {
			return ""
		}
		return from.why
	}
	for _, rule := range outside {
		if covers(rule.imports, e.imported) && !covers(rule.by, e.from) && !(e.inTest() && rule.tests) {
			return rule.why
		}
	}
	return ""
}

// testMayImport reports whether the tests of a package may import another one that its production code may not.
func testMayImport(table map[string]place, dir, other string) bool {
	if other == dir || slices.Contains(together()[dir], other) {
		return true
	}
	from, _ := placeOf(table, dir)
	to, ok := placeOf(table, other)
	// The tests of loadtest look from outside, as loadtest does.
	return ok && (to.floor == beside || from.floor != beside && to.floor < from.floor && dir != "loadtest")
}

// placeOf finds a package in the table, by its own path or by a "/..." pattern.
func placeOf(table map[string]place, dir string) (place, bool) {
	if p, ok := table[dir]; ok {
		return p, true
	}
	for pattern, p := range table {
		if covers([]string{pattern}, dir) {
			return p, true
		}
	}
	return place{}, false
}

// covers reports whether one of the patterns ("x", or "x/..." for x and all below it) matches a path.
func covers(patterns []string, p string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		root, tree := strings.CutSuffix(pattern, "/...")
		return p == root || tree && strings.HasPrefix(p, root+"/")
	})
}

// readImports lists the imports of all Go files, whatever their build constraints.
func readImports(t *testing.T) (edges []edge) {
	t.Helper()
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || d.Name() == "node_modules" || d.Name()[0] == '.'):
			return fs.SkipDir
		case d.IsDir() || path.Ext(name) != ".go":
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			edges = append(edges, edge{name, path.Dir(name), strings.Trim(spec.Path.Value, `"`)})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return edges
}
