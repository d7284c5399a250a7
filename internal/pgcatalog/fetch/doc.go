// Package fetch runs the statements of package pgcatalog on a connection, and queries of many tables in one statement.
// It changes nothing, and the number of its statements does not grow with the tables.
package fetch
