package bind

import (
	"bytes"
	"strconv"
	"unicode/utf8"

	"ringside/internal/sql/syntax"
	"ringside/ring"
)

// keptBytes is the size above which a keyReader gives its buffer up.
const keptBytes = 1 << 20

// Key is the text of a shard column's stored value, with its vnode.
type Key struct {
	Text  []byte
	Vnode uint16
}

// keyUse says what a statement does with an operand.
type keyUse uint8

const (
	compared    keyUse = iota // column = operand
	comparedAny               // column = ANY (operand), which is an array
	assigned                  // INSERT, or SET column = operand
)

// keyResult says what an operand means for routing.
type keyResult uint8

const (
	keyFound         keyResult = iota // only rows of these keys can match
	keyMatchesNone                    // no row matches, or the server raises an error: any shard will do
	keyNotUnderstood                  // any row may match
	keyTooMany                        // the statement has more than mostKeys
)

// mostKeys bounds the values that are read as the keys of one statement. A key takes about 400 bytes on its way, which
// is many times what an element of an array is charged. So many keys are hardly ever on one shard.
const mostKeys = 250_000

// value is a value of a class, as the server would print it.
type value struct {
	class valueClass
	text  []byte
}

// KeyReader turns operands into keys. The zero value is ready, and it allocates nothing once warm.
//
// It accepts more than any one version of the server does. That is harmless, because an input that the server rejects
// is rejected on every shard. The reverse is not, so keyMatchesNone is only for what no version accepts.
type KeyReader struct {
	text   *syntax.Scanned
	params *Params
	utf8   bool // client_encoding

	buf     []byte // the texts of all values since Reset
	tooMany bool
	hasher  *ring.Hasher
}

// Reset begins a statement. It invalidates the keys read so far. params may be nil.
func (r *KeyReader) Reset(text *syntax.Scanned, params *Params, utf8 bool) {
	if r.hasher == nil {
		r.hasher = ring.NewHasher()
	}
	if len(r.buf) > keptBytes {
		r.buf = nil
	}
	r.text, r.params, r.utf8, r.buf, r.tooMany = text, params, utf8, r.buf[:0], false
}

// TooMany reports whether Keys has failed since Reset only because of the number of keys.
func (r *KeyReader) TooMany() bool { return r.tooMany }

// since returns what was appended to buf from start on.
func (r *KeyReader) since(start int) []byte { return r.buf[start:len(r.buf):len(r.buf)] }

// appendKeys appends the keys that an operand stands for, which may repeat, and only if the result is keyFound.
func (r *KeyReader) appendKeys(keys []Key, o *Operand, t keyType, use keyUse) ([]Key, keyResult) {
	if t.class == otherClass || t.loose && use != assigned {
		return keys, keyNotUnderstood
	}
	in, result := r.input(o, t.class, use == comparedAny)
	switch {
	case result != keyFound:
		return keys, result
	case use != comparedAny:
		return r.appendKey(keys, in, o, t, use)
	}
	var elements arrayReader
	if !elements.open(in) {
		return keys, keyNotUnderstood
	}
	before := len(keys)
	for element, more := elements.next(r); more; element, more = elements.next(r) {
		if len(keys) >= mostKeys {
			return keys[:before], keyTooMany
		}
		if keys, result = r.appendKey(keys, element, o, t, use); result == keyNotUnderstood {
			return keys[:before], result
		}
	}
	switch {
	case elements.failed:
		return keys[:before], keyNotUnderstood
	case len(keys) == before:
		return keys, keyMatchesNone
	}
	return keys, keyFound
}

func (r *KeyReader) appendKey(keys []Key, in input, o *Operand, t keyType, use keyUse) ([]Key, keyResult) {
	v, result := r.evaluate(in, o.casts)
	if result == keyFound {
		v, result = r.stored(v, t, use)
	}
	if result != keyFound {
		return keys, result
	}
	// The key is a copy, so that it outlasts the message that it came in, and is not nil even if it is empty.
	start := len(r.buf)
	r.buf = append(append(r.buf, v.text...), 0)
	text := r.since(start)[:len(v.text)]
	return append(keys, Key{Text: text, Vnode: r.hasher.Vnode(text)}), keyFound
}

// StringAt returns the value of an operand that is a string, such as the name in set_config. It fails for NULL and for
// what is not understood. The result is valid until the next Reset.
func (r *KeyReader) StringAt(o *Operand) ([]byte, bool) {
	in, result := r.input(o, textClass, false)
	if result != keyFound {
		return nil, false
	}
	v, result := r.evaluate(in, o.casts)
	return v.text, result == keyFound && v.class == textClass
}

// input returns an operand before its casts. An operand without a type takes that of its first cast, or else the
// class of its context.
func (r *KeyReader) input(o *Operand, context valueClass, array bool) (input, keyResult) {
	for _, c := range o.casts {
		if c.array != array {
			return input{}, keyNotUnderstood
		}
	}
	if len(o.casts) > 0 {
		context = o.casts[0].class
	}
	if o.param == 0 {
		return r.literalInput(o, context)
	}
	if o.negative {
		return input{}, keyNotUnderstood
	}
	return r.params.input(int(o.param)-1, context, array)
}

func (r *KeyReader) evaluate(in input, casts []cast) (value, keyResult) {
	v, result := r.decode(in)
	for i := 0; i < len(casts) && result == keyFound; i++ {
		if v, result = r.convert(v, casts[i].class); casts[i].limited {
			limit, err := strconv.Atoi(string(r.text.LiteralText(casts[i].limit)))
			if err != nil {
				return v, keyNotUnderstood
			}
			v.text = firstCharacters(v.text, limit)
		}
	}
	return v, result
}

// convert casts a value.
func (r *KeyReader) convert(v value, to valueClass) (value, keyResult) {
	switch {
	case v.class == to:
		return v, keyFound
	case v.class == paddedClass:
		return v, keyNotUnderstood // a varchar column would be compared without its trailing blanks
	case v.class == numericClass && to == integerClass:
		return value{integerClass, r.rounded(v.text)}, keyFound
	}
	return r.parse(v.text, to)
}

// stored returns the value that a column has if v is assigned to it or equal to it.
func (r *KeyReader) stored(v value, t keyType, use keyUse) (value, keyResult) {
	to := t.class
	if to == numericClass {
		to = integerClass
	}
	if v.class == numericClass && to == integerClass && use != assigned && !isWhole(v.text) {
		return v, keyMatchesNone
	}
	v, result := r.convert(v, to)
	if use == assigned && t.length > 0 {
		v.text = firstCharacters(v.text, int(t.length)) // the server drops blanks, and rejects other characters
	}
	if to == paddedClass {
		v.text = bytes.TrimRight(v.text, " ")
	}
	return v, result
}

// parse does what the input function of a type does.
func (r *KeyReader) parse(text []byte, class valueClass) (value, keyResult) {
	switch class {
	case integerClass, numericClass:
		// A parameter that is also used as a numeric is one, and is then compared with an integer column as such.
		v, result := r.parseNumber(text)
		if class == numericClass {
			v.class = class
		}
		return v, result
	case uuidClass:
		return r.parseUUID(text)
	case textClass, paddedClass:
		switch {
		case !r.utf8 && !syntax.IsASCII(text):
			return value{}, keyNotUnderstood
		case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
			return value{}, keyMatchesNone
		}
		return value{class, text}, keyFound
	}
	return value{}, keyNotUnderstood
}

func (r *KeyReader) parseUUID(text []byte) (value, keyResult) {
	var id [16]byte
	digits := 0
	for _, c := range text {
		switch digit := syntax.DigitValue(c); {
		case digit < 16 && digits < 2*len(id):
			id[digits/2] = id[digits/2]<<4 | digit
			digits++
		case c != '-' && c != '{' && c != '}':
			return value{}, keyMatchesNone
		}
	}
	if digits < 2*len(id) {
		return value{}, keyMatchesNone
	}
	return r.uuid(id[:]), keyFound
}

func (r *KeyReader) uuid(id []byte) value {
	const digits = "0123456789abcdef"
	start := len(r.buf)
	for i, b := range id {
		if i == 4 || i == 6 || i == 8 || i == 10 {
			r.buf = append(r.buf, '-')
		}
		r.buf = append(r.buf, digits[b>>4], digits[b&0xf])
	}
	return value{uuidClass, r.since(start)}
}

func firstCharacters(text []byte, n int) []byte {
	for i, c := range text {
		if utf8.RuneStart(c) {
			if n--; n < 0 {
				return text[:i]
			}
		}
	}
	return text
}
