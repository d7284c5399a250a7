// Package plan decides where a SQL statement must run. It is pure: no socket, no clock, no file.
//
// A statement passes four steps, and only the first and the last are paid on every execution:
//
//	scanning      splits a text into statements, and takes the literals out of each: the rest is its shape
//	Analyze       parses a statement whose shape the Cache lacks, and keeps its names and its outline
//	routing       resolves these against a Schema and a search path, and proves which operands are shard keys
//	Route         reads those operands, literals or parameters, as the text of the stored values
//
// Invariants:
//
//	S1  A statement that is routed ByKey, Home or Anywhere gives on that shard what one PostgreSQL with all rows gives,
//	    whichever rows of other keys the shard has. What cannot be shown to is AllRows. Package bind has the proof.
//	S2  Names are collected by a walk of the whole tree that knows no grammar. The outline can only excuse a mention of
//	    a sharded table, so syntax that it does not know leads to AllRows, never to a wrong shard.
//	S3  A Statement holds no parse tree, and no value of a literal that its shape leaves out.
//
// Route.Method names the way to split a statement that no single shard can run. The packages below this one do so.
// docs/reference/sql.md has the rules as users see them, and the limits of S1.
package plan
