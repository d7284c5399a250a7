package bind

import "regexp"

// sizeWords finds the built-in functions that give the size of a relation or of a database.
var sizeWords = regexp.MustCompile(`(?i)pg_((total_)?relation|table|indexes|database)_size\b`)

// sizeOfAnyTable is what code that calls one of them uses, as a message names it.
const sizeOfAnyTable = "the size of a sharded table, of which each shard has a part"

// Measures reports whether a name is that of a built-in function which gives the size of a relation or of a database.
func Measures(f Name) bool { return BuiltinOf(f).Home == HomeSizes }

// MayMeasure reports whether a text has the name of such a function, also in its strings.
func MayMeasure(text []byte) bool { return sizeWords.Match(text) }
