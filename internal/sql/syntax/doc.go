// Package syntax reads and writes the text of PostgreSQL statements. It is pure, and knows no schema.
//
//	Scanner  splits a text into statements, and takes the literals out of each: the rest is its shape
//	Lexer    yields tokens, for code that cuts a statement at each execution
//	Parse    gives a statement's tree, which Walk, Equal and Clone work on, and Deparse prints
//	Lists    finds long lists of values, which a Cut keeps from the parser; TreeCost estimates the memory of the rest
//	Point    is the form of a SELECT that a cached row can answer
//
// The parser has no limits of its own. Give it only what a Scanner has accepted, which bounds its stack and its time.
package syntax
