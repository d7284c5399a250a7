package scatter

import (
	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// These bound the growth of a statement whose views and WITH queries use each other several times. Each mention is a
// copy, and the copies may have freeNodes nodes and ownCopies times those of the statement.
const (
	maxRelations = 2000
	freeNodes    = 50_000
	ownCopies    = 3
)

func countNodes(root syntax.Message) (n int) {
	walk(root, func(*ast.Node) bool {
		n++
		return true
	})
	return n
}

// Cost returns an upper estimate of the memory, in bytes, that Build takes at once. It leaves out the definitions of
// views and further copies of WITH queries, which Build limits to some tens of MiB. It reads the whole text.
func Cost(text *syntax.Scanned) int {
	const base, perByte, perParsedByte, perListedToken, perParsedToken = 128 << 10, 4, 60, 16, 1400
	all, parsed, parsedBytes := text.Count(cutsOf(text))
	copies := 1
	if text.HasWord("with") {
		copies += ownCopies
	}
	return base + perByte*len(text.Text) + perListedToken*all + copies*(perParsedByte*parsedBytes+perParsedToken*parsed)
}

// FilledSize returns about how many bytes the Parts and Final have for a text, without what a Fill adds besides. That
// can be many times the text, since a literal is repeated with each copy of its WITH query.
func (p *GenericPlan) FilledSize(text *syntax.Scanned) int {
	size := p.Final.filledSize(text)
	for i := range p.Parts {
		size += p.Parts[i].SQL.filledSize(text)
	}
	return size
}

func (t *Template) filledSize(text *syntax.Scanned) int {
	if t == nil {
		return 0
	}
	size := len(t.text)
	for i := range t.holes {
		if h := &t.holes[i]; h.kind == literalHole {
			size += len(h.source(text))
		}
	}
	return size
}
