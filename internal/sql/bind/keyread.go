package bind

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/internal/sql/syntax"
)

// Keys returns the distinct keys of a proof for the statement of the last Reset, in the memory of keys. There are none
// if no row can match. The verdict is empty unless the values leave the statement without a set of keys.
func (r *KeyReader) Keys(keys []Key, p *Proof) ([]Key, Verdict) {
	values := valuesOf(p.keys)
	if r.tooMany = values > mostKeys; r.tooMany {
		return keys[:0], manyKeys.About(p.keys[0].table, "")
	}
	keys = slices.Grow(keys[:0], values)
	for _, k := range p.keys {
		for o, i := *k.operand, 0; ; i++ {
			var result keyResult
			switch keys, result = r.appendKeys(keys, &o, k.as, k.use); result {
			case keyNotUnderstood:
				return keys[:0], unreadableKey.About(k.table, "")
			case keyTooMany:
				r.tooMany = true
				return keys[:0], manyKeys.About(k.table, "")
			}
			if i == len(o.repeats) {
				break
			}
			o.literal = k.operand.literal + o.repeats[i]
		}
	}
	if len(keys) < 2 {
		return keys, Verdict{}
	}
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(len(a.Text), len(b.Text)), bytes.Compare(a.Text, b.Text))
	})
	keys = slices.CompactFunc(keys, func(a, b Key) bool { return bytes.Equal(a.Text, b.Text) })
	if len(keys) > 1 && p.setsKey != nil {
		return keys[:0], changedKey.About(p.setsKey, "")
	}
	return keys, Verdict{}
}

// Stored returns the key of a row of table whose shard column is given a value, in text or in binary. oid is the
// value's type; 0 stands for that of the column. utf8 says that the client's encoding is UTF8. The key is valid until
// the next call. Stored fails for a value that it does not understand, or that a server would reject.
func (r *KeyReader) Stored(table Relation, value []byte, oid uint32, binary, utf8 bool) (Key, bool) {
	in := input{class: table.key.class, binary: binary, data: value}
	if oid != 0 && oid != OIDUnknown {
		in.class = classOfType(oid)
	}
	if value == nil || table.key.class == otherClass {
		return Key{}, false
	}
	r.Reset(nil, nil, utf8)
	var space [1]Key
	keys, result := r.appendKey(space[:0], in, &Operand{}, table.key, assigned)
	if result != keyFound {
		return Key{}, false
	}
	return keys[0], true
}

// Assigned is Stored for an expression that is a literal or a parameter, with casts that have no modifiers. It fails
// for any other expression, and for NULL.
func (r *KeyReader) Assigned(table Relation, expression syntax.Lexer, params *Params, utf8 bool) (Key, bool) {
	var o Operand
	t := expression.Next()
	if o.negative = t.Is("-"); o.negative {
		t = expression.Next()
	}
	switch t.Kind {
	case syntax.ParameterToken:
		o.param = paramOperand(int32(t.Number())).param
	case syntax.LiteralToken:
	default:
		return Key{}, false
	}
	for colon := expression.Next(); colon.Kind != syntax.EndToken; colon = expression.Next() {
		ok := colon.Is(":") && expression.Next().Is(":")
		if ok {
			o, ok = o.castTo([]string{typeName(expression.Next())}, false)
		}
		if !ok {
			return Key{}, false
		}
	}
	r.Reset(t.Scanned(), params, utf8)
	var space [1]Key
	keys, result := r.appendKeys(space[:0], &o, table.key, assigned)
	if result != keyFound {
		return Key{}, false
	}
	return keys[0], true
}

// typeName returns the name that the parser gives to a type of one word.
func typeName(t syntax.Token) string {
	switch {
	case t.Is("smallint"):
		return "int2"
	case t.Is("int"), t.Is("integer"):
		return "int4"
	case t.Is("bigint"):
		return "int8"
	}
	return t.Name()
}
