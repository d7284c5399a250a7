// Package rehearsal says what the statements that a cluster has recorded would come to on two shards, under a layout
// of its tables that it does not have yet. It is pure.
//
// It has no rules of routing. It gives the SQL port's own planners a schema with that layout, a topology of two shards
// and the forms of the statements, which have placeholders for their values (syntax.Scanned.AppendForm).
//
// The record has no values, so it assumes this:
//
//   - Shard keys fall on either shard alike, and independently.
//   - The elements of a list are different keys, and an array has four. Other values of one statement are equal, as
//     when it names its tenant twice.
//   - The rows of one INSERT have one shard key, unless that is their primary key.
//
// It does not foresee refusals that depend on rows or on the session, such as for too many gathered rows, nor those of
// a statement that a plan makes from the rows of another.
package rehearsal
