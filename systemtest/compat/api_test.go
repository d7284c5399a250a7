package compat

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards that a program which imports the release's packages compiles with the present ones, and writes the same JSON.
func TestExportedGoNamesAreStillThere(t *testing.T) {
	forEachRelease(t, rig.Size(newest, older), func(t *testing.T, release, present *build) {
		before := release.public
		if before.lookup("ringside/sidecar", "New") == nil {
			t.Fatalf("the release's %d packages lack sidecar.New: they were not read properly", len(before))
		}
		for _, fault := range incompatibilities(before, present.public) {
			t.Error(fault)
		}
	})
}

// Guards that new code goes under an internal/: whatever a release exports has to be kept.
func TestNoExportedGoNameIsAdded(t *testing.T) {
	forEachRelease(t, newest, func(t *testing.T, release, present *build) {
		for _, fault := range incompatibilities(present.public, release.public) {
			if name, _, _ := strings.Cut(fault, ":"); !isInternal(name) {
				t.Errorf("going back to the release would break: %s", fault)
			}
		}
	})
}

// Guards that the checks above can fail, and that they accept the ways in which a name may move.
func TestTheAPICheckTellsBreakingChangesFromHarmlessOnes(t *testing.T) {
	const moved = `type T struct{ A int }; func (T) M() {}; func F(T) {}; const C = 1; type G[E any] []E`
	const imports = `import "ringside/internal/moved"; `
	for _, c := range []struct {
		name, before, after string
		broken              string // the name in the only fault; empty: there is none
	}{
		{"additions", `type T struct{ A int }`, `type T struct{ B, A int }; func (T) M() {}; func F() {}`, ""},
		{"unexported names", `type T struct{ a int }; func f() {}`, `type T struct{ b string }`, ""},
		{"parameter names", `func F(a int) {}`, `func F(b int) {}`, ""},
		{"value receiver", `type T int; func (*T) M() {}`, `type T int; func (T) M() {}`, ""},
		{"renamed hidden type", `type a int; var V a`, `type b int; var V b`, ""},
		{"aliases and forwarders", moved,
			imports + `type T = moved.T; var F = moved.F; const C = moved.C; type G[E any] = moved.G[E]`, ""},

		{"alias with less", `type T struct{ A, B int }`, imports + `type T = moved.T`, "T.B"},
		{"copy, not alias", `type T struct{ A int }; func F(T) {}`,
			imports + `type T struct{ A int }; var F = moved.F`, "F"},
		{"function gone", `func F() {}`, ``, "F"},
		{"parameter", `func F(int) {}`, `func F(int64) {}`, "F"},
		{"variadic", `func F([]int) {}`, `func F(...int) {}`, "F"},
		{"result", `func F() {}`, `func F() error { return nil }`, "F"},
		{"constraint", `func F[E int | uint](E) {}`, `func F[E int](E) {}`, "F"},
		{"type argument", `type G[E any] []E; var V G[int]`, `type G[E any] []E; var V G[uint]`, "V"},
		{"constant's type", `const C = 1`, `const C int8 = 1`, "C"},
		{"constant to variable", `const C int = 1`, `var C = 1`, "C"},
		{"variable's type", `var V map[string]int`, `var V map[string]uint`, "V"},
		{"channel", `var V chan int`, `var V <-chan int`, "V"},
		{"underlying type", `type T [8]byte`, `type T [16]byte`, "T"},
		{"method gone", `type T int; func (*T) M() {}`, `type T int`, "T.M"},
		{"method's type", `type T int; func (T) M() {}`, `type T int; func (T) M(int) {}`, "T.M"},
		{"pointer receiver", `type T int; func (T) M() {}`, `type T int; func (*T) M() {}`, "T.M"},
		{"method of a hidden type", `type t int; func (t) M() {}; var V t`, `type t int; var V t`, "t.M"},
		{"field gone", `type T struct{ A int }`, `type T struct{}`, "T.A"},
		{"field's type", `type T struct{ A *int }`, `type T struct{ A *uint }`, "T.A"},
		{"promoted field gone", `type e struct{ A int }; type T struct{ e }`, `type T struct{}`, "T.A"},
		{"field embedded", `type T struct{ A int }`, `type e struct{ A int }; type T struct{ e }`, "T.A"},
		{"JSON tag", "type T struct{ A int `json:\"a\"` }", "type T struct{ A int `json:\"b\"` }", "T.A"},
		{"not comparable", `type T struct{ A int }`, `type T struct{ A int; b []int }`, "T"},
		{"interface gains", `type I interface{ M() }`, `type I interface{ M(); N() }`, "I"},
		{"interface loses", `type I interface{ M(); N() }`, `type I interface{ M() }`, "I"},
		{"interface embeds more", `type j interface{}; type I interface{ j }`,
			`type j interface{ error }; type I interface{ j }`, "I"},
		{"interface embeds less", `type I interface{ error; M() }`, `type I interface{ M() }`, "I"},
		{"interface gains beside an embedded one", `type I interface{ error }`, `type I interface{ error; M() }`, "I"},
	} {
		t.Run(c.name, func(t *testing.T) {
			internal := typeCheck(t, "ringside/internal/moved", moved, nil)
			faults := incompatibilities(
				packages{"ringside/p": typeCheck(t, "ringside/p", c.before, nil)},
				packages{"ringside/p": typeCheck(t, "ringside/p", c.after, internal)})
			var broken []string
			for _, fault := range faults {
				name, _, _ := strings.Cut(strings.TrimPrefix(fault, "ringside/p."), ":")
				broken = append(broken, name)
			}
			if !slices.Equal(broken, strings.Fields(c.broken)) {
				t.Errorf("got %q, want a fault of %q", faults, c.broken)
			}
		})
	}
}

// Guards that a library's new release may add to an interface that ringside embeds, as go-redis does to Cmdable.
func TestTheAPICheckLetsALibraryGrow(t *testing.T) {
	with := func(library string) packages {
		const source = `import "example.com/library"; type I interface{ library.I; Own() }`
		return packages{"ringside/p": typeCheck(t, "ringside/p", source, typeCheck(t, "example.com/library", library, nil))}
	}
	if faults := incompatibilities(with(`type I interface{ M() }`), with(`type I interface{ M(); N() }`)); faults != nil {
		t.Errorf("got %q, want no fault", faults)
	}
}

// onlyImport is an importer that has one package.
type onlyImport struct{ p *types.Package }

func (i onlyImport) Import(string) (*types.Package, error) { return i.p, nil }

func typeCheck(t *testing.T, path, source string, imported *types.Package) *types.Package {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "", "package "+path[strings.LastIndex(path, "/")+1:]+"; "+source, 0)
	if err != nil {
		t.Fatal(err)
	}
	p, err := (&types.Config{Importer: onlyImport{imported}}).Check(path, files, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}
