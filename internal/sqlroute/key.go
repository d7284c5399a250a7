package sqlroute

// Key is the text of a shard column's stored value, with its vnode.
type Key struct {
	Text  []byte
	Vnode uint16
}

// keyType is the type of a shard column.
type keyType struct{}

// operand is a literal or a parameter with its casts. It holds for every statement of one shape.
type operand struct {
	param    int32 // n of $n; 0 for a literal
	literal  int32 // index in Scanned.Literals
	negative bool
	casts    []cast // innermost first
}

type cast struct{}

// paramOperand returns the operand $n.
func paramOperand(n int32) operand { return operand{param: n} }

// literalOperand returns the operand for the constant that the parser found at location, which is that of its sign if
// it has one. It fails for NULL, TRUE and FALSE.
func (s *Scanned) literalOperand(location int32) (operand, bool) { return operand{}, false }

// castTo returns o with one more cast. names is the type's name as the parser gives it, and modifiers are the constants
// in the parentheses after it. It fails for a type that keys are not read through.
func (o operand) castTo(names []string, array bool, modifiers ...operand) (operand, bool) {
	return o, false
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
)

// keyReader turns operands into keys. The zero value is ready, and it allocates nothing once warm.
type keyReader struct{}

// reset begins a statement. It invalidates the keys read so far. params may be nil.
func (r *keyReader) reset(text *Scanned, params *Params, utf8 bool) {}

// appendKeys appends the keys that an operand stands for, which may repeat, and only if the result is keyFound.
func (r *keyReader) appendKeys(keys []Key, o *operand, t keyType, use keyUse) ([]Key, keyResult) {
	return keys, keyNotUnderstood
}

// stringAt returns the value of an operand that is a string, such as the name in set_config. It fails for NULL and for
// what is not understood. The result is valid until the next reset.
func (r *keyReader) stringAt(o *operand) ([]byte, bool) { return nil, false }
