package scatter

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// bound says where the value of LIMIT or OFFSET is.
type bound struct {
	kind  boundKind
	index int32 // of the literal or the parameter
}

type boundKind uint8

const (
	noBound boundKind = iota
	literalBound
	parameterBound
	computedBound // only a server can tell
)

// Bounds returns the limit and the offset of the merged rows. No limit is math.MaxInt64. It fails unless each is
// absent, NULL, or a literal or parameter of an integer type that is not negative; the caller must then run BoundsSQL.
// params may be nil.
func (p *GenericPlan) Bounds(text *syntax.Scanned, params *bind.Params) (limit, offset int64, ok bool) {
	limit, limitOK := p.limit.value(text, params, math.MaxInt64)
	offset, offsetOK := p.offset.value(text, params, 0)
	return limit, offset, limitOK && offsetOK
}

func (b bound) value(text *syntax.Scanned, params *bind.Params, ifNull int64) (int64, bool) {
	switch i := int(b.index); {
	case b.kind == noBound:
		return ifNull, true
	case b.kind == literalBound:
		n, ok := decimal(text.LiteralText(b.index))
		return int64(n), ok && n <= math.MaxInt64
	case b.kind == parameterBound && params != nil && i < len(params.Values) && i < len(params.Types):
		return integerParameter(params.Values[i], params.Types[i], params.IsBinary(i), ifNull)
	}
	return 0, false
}

func integerParameter(value []byte, oid uint32, isBinary bool, ifNull int64) (int64, bool) {
	var size int
	switch oid {
	case bind.OIDInt2:
		size = 2
	case bind.OIDInt4:
		size = 4
	case bind.OIDInt8:
		size = 8
	default:
		return 0, false
	}
	if value == nil {
		return ifNull, true
	}
	n, ok := decimal(value)
	if isBinary {
		var word [8]byte
		copy(word[8-size:], value)
		n, ok = binary.BigEndian.Uint64(word[:]), len(value) == size
	}
	return int64(n), ok && n < 1<<(8*size-1)
}

func (b bound) String() string {
	switch b.kind {
	case literalBound:
		return fmt.Sprintf("{literal %d}", b.index+1)
	case parameterBound:
		return fmt.Sprint("$", b.index+1)
	}
	return "none"
}

// boundOf reads the expression of LIMIT or OFFSET, which may be nil.
func (p *planner) boundOf(n *ast.Node) bound {
	h, isHole := p.markers.holeOf(n.GetAConst())
	switch {
	case n == nil || n.GetAConst().GetIsnull():
		return bound{}
	case n.GetParamRef().GetNumber() > 0:
		return bound{parameterBound, n.GetParamRef().Number - 1}
	case isHole && h.kind == literalHole && p.in.Text.Literals[h.first].Kind == syntax.IntegerLiteral:
		return bound{literalBound, h.first}
	}
	return bound{kind: computedBound}
}

// boundsAreFixed reports whether LIMIT and OFFSET have the same values wherever they are computed.
func (p *planner) boundsAreFixed(q *ast.SelectStmt) bool { return p.traitsOf(bounds(q)) == 0 }

// limitToSum makes a query return the rows that its OFFSET would skip, too.
func (p *planner) limitToSum(q *ast.SelectStmt) {
	switch limit, offset := p.boundOf(q.LimitCount), p.boundOf(q.LimitOffset); {
	case q.LimitCount == nil:
		q.LimitOption = ast.LimitOption_LIMIT_OPTION_DEFAULT
	case offset.kind == noBound:
	case limit.kind == literalBound && offset.kind == literalBound:
		q.LimitCount = p.markers.constant(hole{kind: sumHole, first: limit.index, last: offset.index})
	default:
		// The sum may exceed int8, and least and greatest pass over NULL.
		q.LimitCount = expr(`least($1::pg_catalog.int8::pg_catalog.numeric + greatest($2::pg_catalog.int8, 0),
			9223372036854775807)::pg_catalog.int8`, q.LimitCount, q.LimitOffset)
	}
	q.LimitOffset = nil
}
