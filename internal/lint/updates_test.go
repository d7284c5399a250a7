package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	// swapName matches the names that replace a topology without Feed.Update, whether they are called or passed on.
	swapName = regexp.MustCompile(`(?i)\b(feed|topology|topologies|held)\.(Commit|Replace|Publish|UpdateWith)$|\.CompareAndSwapAs$`)
	// swapMethod matches those that do so on any receiver, if they are called with a context and two more arguments.
	swapMethod = regexp.MustCompile(`^(Commit|Replace|CompareAndSwap)$`)
)

// TestThereIsOneWayToUpdateTheTopology keeps the loop around the topology's compare-and-swap in package feed.
func TestThereIsOneWayToUpdateTheTopology(t *testing.T) {
	allowed := map[string]string{
		"sidecar/internal/reconcile/caches.go Commit":      "votes and prepared servers count for one topology",
		"sidecar/internal/reconcile/addresses.go Commit":   "an address is checked against one topology",
		"sidecar/internal/databases/placer.go Commit":      "a placement must follow the very topology that all sidecars have",
		"sidecar/internal/reconcile/restore.go Replace":    "a restored catalog is behind this sidecar",
		"sidecar/internal/reconcile/restore.go UpdateWith": "it commits by Replace",
		"sidecar/internal/bootstrap/start.go Publish":      "the first topology",
		"sidecar/internal/bootstrap/confirm.go Publish":    "a peer's topology, while the catalog cannot be asked",
		"sidecar/internal/reconcile/admit.go Publish":      "the first topology, once a cache server answers",
		"sidecar/internal/operator/caches.go Publish":      "the first topology, at an operator's request",
		"sidecar/internal/tables/registry.go Publish":      "it has read the topology from the catalog",
	}
	table, files := floors(), map[string]bool{}
	for _, e := range readImports(t) {
		p, _ := placeOf(table, e.from)
		inProduct := p.floor != beside && path.Base(e.from) != "testrig" && !e.inTest()
		implements := e.from == "sidecar/internal/feed" || e.from == "shard/catalog"
		if inProduct && !implements {
			files[e.file] = true
		}
	}
	used := map[string]bool{}
	for name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if method := swapIn(node); method != "" {
				used[name+" "+method] = true
			}
		}
	}
	for use := range used {
		if allowed[use] == "" {
			t.Errorf("%s: change the topology through Feed.Update", use)
		}
	}
	for use := range allowed {
		if !used[use] {
			t.Errorf("%s is gone: remove its exception", use)
		}
	}
}

// swapIn returns the name of the method by which node replaces a topology, or "".
func swapIn(node ast.Node) string {
	switch n := node.(type) {
	case *ast.SelectorExpr:
		if swapName.MatchString(types.ExprString(n)) {
			return n.Sel.Name
		}
	case *ast.CallExpr:
		s, ok := n.Fun.(*ast.SelectorExpr)
		takesContext := len(n.Args) == 3 && strings.HasSuffix(strings.ToLower(types.ExprString(n.Args[0])), "ctx")
		if ok && takesContext && swapMethod.MatchString(s.Sel.Name) {
			return s.Sel.Name
		}
	}
	return ""
}
