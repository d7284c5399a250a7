package sqlroute

import (
	"cmp"
	"slices"
)

// operand is a literal or a parameter with its casts. It holds for every statement of one shape.
type operand struct {
	param    int32 // n of $n; 0 for a literal
	literal  int32 // index in Scanned.Literals
	negative bool
	casts    []cast // innermost first
}

type cast struct {
	class   valueClass
	array   bool
	limited bool  // as in varchar(n)
	limit   int32 // the index of n in Scanned.Literals
}

// paramOperand returns the operand $n.
func paramOperand(n int32) operand {
	if n < 1 {
		n = -1 // no parameter has that number either
	}
	return operand{param: n}
}

// literalOperand returns the operand for the constant that the parser found at location, which is that of its sign if
// it has one. It fails for NULL, TRUE and FALSE.
func (s *Scanned) literalOperand(location int32) (operand, bool) {
	index, _ := slices.BinarySearchFunc(s.Literals, location, func(l Literal, location int32) int {
		return cmp.Compare(l.End-1, location)
	})
	if location < 0 || index == len(s.Literals) {
		return operand{}, false
	}
	// The parser's value cannot tell the sign, since -0 has the shape of -1.
	o := operand{literal: int32(index)}
	l := lexer{text: s.Text[location:max(location, s.Literals[index].Start)]}
	for kind := l.next(); kind != endToken; kind = l.next() {
		switch {
		case kind == commentToken, kind == openToken:
		case l.token()[0] == '-':
			o.negative = !o.negative
		default:
			return operand{}, false
		}
	}
	return o, true
}

// castTo returns o with one more cast. names is the type's name as the parser gives it, and modifiers are the constants
// in the parentheses after it. It fails for a type that keys are not read through.
func (o operand) castTo(names []string, array bool, modifiers ...operand) (operand, bool) {
	if len(names) == 2 && names[0] == "pg_catalog" {
		names = names[1:]
	}
	if len(names) != 1 {
		return o, false
	}
	c := cast{array: array}
	switch names[0] {
	case "int2", "int4", "int8":
		c.class = integerClass
	case "numeric":
		c.class = numericClass
	case "text", "varchar":
		c.class = textClass
	case "uuid":
		c.class = uuidClass
	default:
		return o, false
	}
	if len(modifiers) > 0 {
		if names[0] != "varchar" || modifiers[0].param != 0 {
			return o, false
		}
		c.limited, c.limit = true, modifiers[0].literal
	}
	o.casts = append(slices.Clip(o.casts), c)
	return o, true
}
