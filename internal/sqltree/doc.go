// Package sqltree reads and writes the syntax trees of PostgreSQL statements, for the packages that analyze or rewrite
// them. It knows no schema.
package sqltree
