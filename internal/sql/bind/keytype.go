package bind

import "ringside/internal/pgcatalog"

// valueClass is a family of types whose values have the same text. Their ranges do not matter: a value outside of its
// type's range matches no row or raises an error, on whichever shard its key leads to.
type valueClass uint8

const (
	otherClass   valueClass = iota // not understood
	integerClass                   // smallint, integer, bigint
	numericClass                   // as a column only with the scale 0
	textClass                      // text, varchar
	paddedClass                    // char(n), whose text has no trailing blanks
	uuidClass
)

// OIDs of built-in types.
const (
	OIDBool        = 16
	OIDName        = 19
	OIDInt8        = 20
	OIDInt2        = 21
	OIDInt4        = 23
	OIDText        = 25
	OIDFloat4      = 700
	OIDFloat8      = 701
	OIDUnknown     = 705
	OIDMoney       = 790
	OIDBpchar      = 1042
	OIDVarchar     = 1043
	OIDDate        = 1082
	OIDTimestamp   = 1114
	OIDTimestamptz = 1184
	OIDInterval    = 1186
	OIDNumeric     = 1700
	OIDRecord      = 2249
	OIDRecords     = 2287
	OIDUUID        = 2950
)

func classOfType(oid uint32) valueClass {
	switch oid {
	case OIDInt2, OIDInt4, OIDInt8:
		return integerClass
	case OIDNumeric:
		return numericClass
	case OIDText, OIDVarchar:
		return textClass
	case OIDBpchar:
		return paddedClass
	case OIDUUID:
		return uuidClass
	}
	return otherClass
}

// elementOfType returns the OID of the elements of an array type that keys are read from, or 0.
func elementOfType(oid uint32) uint32 {
	switch oid {
	case 1005:
		return OIDInt2
	case 1007:
		return OIDInt4
	case 1016:
		return OIDInt8
	case 1231:
		return OIDNumeric
	case 1009:
		return OIDText
	case 1015:
		return OIDVarchar
	case 1014:
		return OIDBpchar
	case 2951:
		return OIDUUID
	}
	return 0
}

// keyType is the type of a shard column. The zero value is a type of which no key is understood.
type keyType struct {
	class  valueClass
	length int32 // the most characters that are stored; 0: any number
	loose  bool  // different texts may be equal
}

// textKey is the type of column::text, whose values are the keys themselves.
var textKey = keyType{class: textClass}

func keyTypeOf(c pgcatalog.Column) keyType {
	const header = 4 // the modifiers of these types count the length word
	t, modifier := keyType{class: classOfType(c.Type), loose: c.Loose}, c.Modifier-header
	switch t.class {
	case textClass, paddedClass:
		t.length = max(modifier, 0)
	case numericClass:
		if scale := modifier & 0xffff; modifier < 0 || scale != 0 {
			return keyType{}
		}
	}
	return t
}

func (t keyType) isInteger() bool { return t.class == integerClass }

func (t keyType) isText() bool { return t.class == textClass && !t.loose }

// joins reports whether equal values of the two types have the same key.
func (t keyType) joins(other keyType) bool {
	return t.class != otherClass && t.class == other.class && !t.loose && !other.loose
}
