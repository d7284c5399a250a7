package scatter

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/syntax"
)

// Template is SQL with holes for what differs between the executions of a plan. It is immutable.
type Template struct {
	text  string
	holes []placedHole // in the order of the text
}

// Fill has what one execution puts into the holes of templates.
type Fill struct {
	Text *syntax.Scanned // that the plan Fits
	// Confine returns the condition under which a row of a sharded table counts on the shard that has it. key is the
	// qualified shard column, and vnode the qualified column ringside_vnode, or empty if the table has none.
	Confine func(key, vnode string) string
	// Now and StatementTime are SQL for now() and statement_timestamp(): constants, or parameters of type timestamptz.
	Now, StatementTime string
	// ShardClocks leaves now() to a shard where it is stored in that shard's rows, or compared with them.
	ShardClocks bool
	// Parts are for Final and for Stages. Each is a SELECT that has the rows of a Part with its column names, types and
	// collations.
	Parts []string
	// Keys are SQL for the array of each Lookup. One that is missing is NULL.
	Keys []string
}

// Append appends the SQL for one execution.
func (t Template) Append(dst []byte, f *Fill) []byte {
	at := 0
	for i := range t.holes {
		h := &t.holes[i]
		dst, at = h.append(append(dst, t.text[at:h.at]...), f), h.at
	}
	return append(dst, t.text[at:]...)
}

// Parts returns the index in Fill.Parts for each use of one, in ascending order.
func (t Template) Parts() (used []int) {
	for _, h := range t.holes {
		if h.kind == partHole {
			used = append(used, int(h.first))
		}
	}
	slices.Sort(used)
	return used
}

// String returns the SQL with a description in braces for each hole.
func (t Template) String() string {
	var b strings.Builder
	at := 0
	for _, h := range t.holes {
		b.WriteString(t.text[at:h.at] + "{" + h.String() + "}")
		at = h.at
	}
	return b.String() + t.text[at:]
}

func (t *Template) size() int {
	const overhead, perHole = 48, 96
	if t == nil {
		return 0
	}
	return overhead + len(t.text) + perHole*len(t.holes)
}

type holeKind uint8

const (
	literalHole holeKind = iota // the client's text from the literal first to the literal last
	sumHole                     // the sum of these two, which are LIMIT and OFFSET
	confineHole
	nowHole
	statementTimeHole
	partHole // first is the index of the Part
	keysHole // first is the index of the Lookup
)

type hole struct {
	kind          holeKind
	first, last   int32
	before, after int32  // how many more bytes of the client's text a literalHole takes at its ends
	key, vnode    string // of a confineHole
	onShard       bool   // of a nowHole: see Fill.ShardClocks
}

type placedHole struct {
	hole
	at int // in the text of the Template
}

// source returns the text of a literalHole.
func (h *hole) source(text *syntax.Scanned) []byte {
	return text.Text[text.Literals[h.first].Start-h.before : text.Literals[h.last].End+h.after]
}

func (h *hole) append(dst []byte, f *Fill) []byte {
	var enclosed string
	switch h.kind {
	case literalHole:
		return append(dst, h.source(f.Text)...)
	case sumHole:
		limit, _ := decimal(f.Text.LiteralText(h.first))
		offset, _ := decimal(f.Text.LiteralText(h.last))
		return strconv.AppendUint(dst, min(min(limit, math.MaxInt64)+min(offset, math.MaxInt64), math.MaxInt64), 10)
	case confineHole:
		enclosed = f.Confine(h.key, h.vnode)
	case nowHole:
		enclosed = f.Now
		if h.onShard && f.ShardClocks {
			enclosed = "pg_catalog.now()"
		}
	case statementTimeHole:
		enclosed = f.StatementTime
	case partHole:
		enclosed = f.Parts[h.first]
	case keysHole:
		if enclosed = "null"; int(h.first) < len(f.Keys) {
			enclosed = f.Keys[h.first]
		}
	}
	return append(append(append(dst, '('), enclosed...), ')')
}

func (h hole) String() string {
	switch {
	case h.kind == literalHole && h.first == h.last:
		return fmt.Sprint("literal ", h.first+1)
	case h.kind == literalHole:
		return fmt.Sprintf("literals %d to %d", h.first+1, h.last+1)
	case h.kind == sumHole:
		return fmt.Sprintf("literal %d + literal %d", h.first+1, h.last+1)
	case h.kind == confineHole:
		return "share of " + h.key
	case h.kind == nowHole:
		return "now"
	case h.kind == statementTimeHole:
		return "statement time"
	case h.kind == keysHole:
		return fmt.Sprint("keys ", h.first+1)
	}
	return fmt.Sprint("part ", h.first+1)
}

// decimal returns the value of a text of digits, or math.MaxUint64 if that is less. It fails for any other text.
func decimal(text []byte) (n uint64, ok bool) {
	for _, c := range text {
		switch {
		case c < '0' || c > '9':
			return 0, false
		case n >= math.MaxUint64/10:
			n = math.MaxUint64
		default:
			n = 10*n + uint64(c-'0')
		}
	}
	return n, len(text) > 0
}
