package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
)

type tier string

const (
	fast     tier = "fast"
	standard tier = "test"
	faults   tier = "faults"
	soak     tier = "soak"
)

// forms says which forms a test has. The soak tier runs the full form, and the other tiers the short one.
type forms string

const (
	shortOnly forms = "short"
	fullOnly  forms = "full"
	bothForms forms = "both"
)

type test struct {
	name  string
	forms forms
	basic bool // see isBasic
}

// hasFormFor is true of the fast tier even for a test with servers, which leaves that tier when it asks for one.
func (x test) hasFormFor(t tier) bool {
	if t == soak {
		return x.forms != shortOnly
	}
	return x.forms != fullOnly
}

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)([^a-z]|$)`)

// parseTests returns the tests of a file.
func parseTests(name string, source []byte) (tests []test, err error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		switch {
		case ok && f.Recv == nil && f.Name.Name != "TestMain" && testName.MatchString(f.Name.Name):
			tests = append(tests, test{f.Name.Name, formsOf(f), isBasic(name, f.Name.Name)})
		case mentionsSoak(decl):
			return nil, fmt.Errorf("%s: `make soak` would miss this rig.Soak or rig.Size: move it into the Test function",
				files.Position(decl.Pos()))
		}
	}
	return tests, nil
}

func formsOf(f *ast.FuncDecl) forms {
	// A test that does something before rig.Soak(t) has that part in both tiers.
	first := slices.IndexFunc(f.Body.List, func(s ast.Stmt) bool { return !isCall(s, "t.Parallel()") })
	switch {
	case first >= 0 && isCall(f.Body.List[first], "rig.Soak(t)"):
		return fullOnly
	case mentionsSoak(f):
		return bothForms
	}
	return shortOnly
}

func isCall(s ast.Stmt, call string) bool {
	e, ok := s.(*ast.ExprStmt)
	return ok && types.ExprString(e.X) == call
}

func mentionsSoak(root ast.Node) bool {
	for node := range ast.Preorder(root) {
		if s, ok := node.(*ast.SelectorExpr); ok && slices.Contains([]string{"Soak", "SoakIf", "Size"}, s.Sel.Name) {
			if types.ExprString(s.X) == "rig" {
				return true
			}
		}
	}
	return false
}
