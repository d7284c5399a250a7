// Package sqlerr has the errors of the SQL port: the SQLSTATEs that it gives or looks for, what a client is told of
// each error, and when a statement that has met a move is retried. It is pure.
package sqlerr
