package bind

import "ringside/internal/sql/syntax"

// literalInput returns a literal as the input of a type: a number of its own, a string of the context's.
func (r *KeyReader) literalInput(o *Operand, context valueClass) (input, keyResult) {
	text, kind := r.text.LiteralText(o.literal), r.text.Literals[o.literal].Kind
	start := len(r.buf)
	switch {
	case kind == syntax.IntegerLiteral || kind == syntax.DecimalLiteral:
		if o.negative {
			r.buf = append(append(r.buf, '-'), text...)
			text = r.since(start)
		}
		if kind == syntax.DecimalLiteral {
			return input{class: numericClass, data: text}, keyFound
		}
		return input{class: integerClass, data: text}, keyFound
	case o.negative:
		return input{}, keyNotUnderstood
	}
	var ok bool
	if r.buf, ok = syntax.AppendString(r.buf, text, kind); !ok {
		return input{}, keyNotUnderstood
	}
	return input{class: context, data: r.since(start)}, keyFound
}
