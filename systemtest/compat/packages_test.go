package compat

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
	"testing"
)

// packages are those whose types have the keys of the configuration file and of a topology, by import path.
type packages map[string]*types.Package

// load reads the compiler's export data of those packages.
func (b *build) load(t testing.TB) packages {
	t.Helper()
	paths := []string{"ringside/sidecar/config", "ringside/sidecar/topology"}
	list := b.goCommand(t, "list", append([]string{"-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...)
	files := map[string]string{}
	for line := range strings.Lines(list) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
	imports, loaded := importer.ForCompiler(token.NewFileSet(), "gc", open), packages{}
	for _, path := range paths {
		p, err := imports.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		loaded[path] = p
	}
	return loaded
}

// lookup returns an exported name of a package, or nil.
func (p packages) lookup(path, name string) types.Object {
	if p[path] == nil {
		return nil
	}
	return p[path].Scope().Lookup(name)
}

// typeOf returns an exported type of a package.
func (b *build) typeOf(t *testing.T, path, name string) types.Type {
	t.Helper()
	object := b.types.lookup(path, name)
	if object == nil {
		t.Fatalf("the %s build has no %s.%s", b.version, path, name)
	}
	return object.Type()
}
