// Package cacheable decides whether the result of a SELECT may be cached, and on which tables it depends. It is pure.
//
// Of takes the names out of a statement, once for each shape. Select.Judge looks them up in a Schema, which describes
// the database. ReadsClock looks at the values of one execution.
//
// # Invariant
//
// A statement that is judged cacheable gives the same rows for as long as its tables, the catalogs, the role and the
// settings stay the same. The package does not resolve overloading, so a name counts as the worst of all that have it.
// Syntax that it does not list is not cacheable.
package cacheable
