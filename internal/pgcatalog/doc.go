// Package pgcatalog describes a database by its system catalogs, in a number of statements that does not grow with the
// tables. Routing (internal/sql/bind) and the rules of internal/check work on that description.
//
// The statements write nothing, and wait for no lock of the application's tables, so no migration holds them up.
package pgcatalog
