package compat

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

// packages are those of a module that other modules can import, by import path.
type packages map[string]*types.Package

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

// load reads the compiler's export data of the public packages.
func (b *build) load(t testing.TB) packages {
	t.Helper()
	list := func(args ...string) []string {
		out := b.goCommand(t, "list", args...)
		return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' })
	}
	public := list("-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./...")
	public = slices.DeleteFunc(public, isInternal)
	files := map[string]string{}
	for _, line := range list(append([]string{"-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, public...)...) {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
	imports, loaded := importer.ForCompiler(token.NewFileSet(), "gc", open), packages{}
	for _, path := range public {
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
	object := b.public.lookup(path, name)
	if object == nil {
		t.Fatalf("the %s build has no %s.%s", b.version, path, name)
	}
	return object.Type()
}
