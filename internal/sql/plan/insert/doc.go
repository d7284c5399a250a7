// Package insert turns an INSERT into a sharded table into one statement for each shard that gets rows. It is pure:
// what it needs of a server, it asks through the callbacks of its Input. docs/reference/sql.md says what clients see.
//
//  1. layout.go cuts the statement into its clauses, rows and values. It goes by tokens, because a driver that sends
//     its values as literals makes every execution a new text.
//  2. source.go has a query evaluated, if that is where the rows come from.
//  3. fill.go gives a value to every cell that the row's own shard must not compute: ids, and the shard key.
//  4. split.go groups the rows by shard, and text.go writes the statements.
//
// conflict.go sends a row whose ON CONFLICT will meet a row of another shard there.
// direct.go is a shorter way for what most applications send: rows for one shard that lack nothing but their ids.
//
// The package does not validate subqueries, functions or ON CONFLICT. Each part has a sample, which the caller routes
// like any statement: the part is right if its sample goes to the part's shard by its keys.
package insert
