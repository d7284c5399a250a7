package enrolment

import (
	"regexp"
	"slices"
	"strings"
)

// MaxColumns bounds the keyed columns of a table.
const MaxColumns = 4

// Columns is a list of column names for which CanKey holds, joined by commas.
type Columns string

var plainName = regexp.MustCompile(`^[A-Za-z0-9_]{1,63}$`)

// CanKey reports whether a column's name allows it to be keyed. The name goes into generated code.
func CanKey(column string) bool { return plainName.MatchString(column) }

// ColumnsOf returns the list of these names.
func ColumnsOf(names ...string) Columns { return Columns(strings.Join(names, ",")) }

// Names is the reverse of ColumnsOf.
func (c Columns) Names() []string {
	if c == "" {
		return nil
	}
	return strings.Split(string(c), ",")
}

// Has reports whether the list has a column.
func (c Columns) Has(column string) bool { return slices.Contains(c.Names(), column) }

// Keying says which tokens a table has. The zero value is that of an unkeyed table, which has only its own.
type Keying struct {
	// Columns have a token for each value. A reader takes the first that confines its statement.
	Columns Columns `json:"columns,omitempty"`
	// Only says that the table's own token is off, so that a read which no column confines is not cached.
	Only bool `json:"only,omitempty"`
}

// Valid reports whether a record may have k.
func (k Keying) Valid() bool {
	hasToken := k.Columns != "" || !k.Only
	return hasToken && !slices.ContainsFunc(k.Columns.Names(), func(name string) bool { return !CanKey(name) })
}

// Sorted returns k with its columns in the order of their names.
func (k Keying) Sorted() Keying { return k.Union(k) }

// Union returns the tokens that either has, sorted.
func (k Keying) Union(other Keying) Keying {
	names := append(k.Columns.Names(), other.Columns.Names()...)
	slices.Sort(names)
	return Keying{Columns: ColumnsOf(slices.Compact(names)...), Only: k.Only && other.Only}
}

// Intersection returns the tokens that both have, in the order of k.
func (k Keying) Intersection(other Keying) Keying {
	names := slices.DeleteFunc(k.Columns.Names(), func(name string) bool { return !other.Columns.Has(name) })
	return Keying{Columns: ColumnsOf(names...), Only: k.Only || other.Only}
}
