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
	soak     tier = "soak"
	both     tier = "test+soak" // of a test with a short form; as a tier to run, every test
)

type test struct {
	name string
	tier tier // never fast: a test leaves that tier while it runs, when it asks for a server
}

func (x test) runsIn(t tier) bool {
	return t == both || x.tier == both || (x.tier == soak) == (t == soak)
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
			tests = append(tests, test{f.Name.Name, tierOf(f)})
		case mentionsSoak(decl):
			return nil, fmt.Errorf("%s: `make soak` would miss this rig.Soak or rig.Size: move it into the Test function",
				files.Position(decl.Pos()))
		}
	}
	return tests, nil
}

func tierOf(f *ast.FuncDecl) tier {
	// A test that does something before rig.Soak(t) has that part in both tiers.
	first := slices.IndexFunc(f.Body.List, func(s ast.Stmt) bool { return !isCall(s, "t.Parallel()") })
	switch {
	case first >= 0 && isCall(f.Body.List[first], "rig.Soak(t)"):
		return soak
	case mentionsSoak(f):
		return both
	}
	return standard
}

func isCall(s ast.Stmt, call string) bool {
	e, ok := s.(*ast.ExprStmt)
	return ok && types.ExprString(e.X) == call
}

func mentionsSoak(root ast.Node) bool {
	for node := range ast.Preorder(root) {
		if s, ok := node.(*ast.SelectorExpr); ok && (s.Sel.Name == "Soak" || s.Sel.Name == "Size") {
			if types.ExprString(s.X) == "rig" {
				return true
			}
		}
	}
	return false
}
