package bind

import "slices"

// Operand is a literal or a parameter with its casts. It holds for every statement of one shape.
type Operand struct {
	param    int32 // n of $n; 0 for a literal
	literal  int32 // index in Scanned.Literals
	negative bool
	casts    []cast // innermost first
	// repeats, added to literal, give the other literals that it stands for in a long list.
	repeats []int32
}

type cast struct {
	class   valueClass
	array   bool
	limited bool  // as in varchar(n)
	limit   int32 // the index of n in Scanned.Literals
}

// paramOperand returns the operand $n.
func paramOperand(n int32) Operand {
	if n < 1 {
		n = -1 // no parameter has that number either
	}
	return Operand{param: n}
}

// castTo returns o with one more cast. names is the type's name as the parser gives it, and modifiers are the constants
// in the parentheses after it. It fails for a type that keys are not read through.
func (o Operand) castTo(names []string, array bool, modifiers ...Operand) (Operand, bool) {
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
