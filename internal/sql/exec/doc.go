// Package exec runs a statement on several shards. It has one operator for each kind of plan, and knows no socket: an
// operator sends requests to the Sessions of a transaction, reads their answers through cursors, and gives rows to a
// Client. Only the methods of Sessions and Task block, so a fake of these counts a statement's round trips.
//
//	Place      decides, for one execution, the shard of a routed statement or its method (place.go)
//	Execution  is one run of a statement that has a method, from Bind to its last row (execution.go)
//
// The operators are scatter.go with parts.go, merge.go, gather.go and lockrows.go for SELECT, UPDATE, DELETE and
// MERGE; rekey.go with keystamps.go for rows that change their shard; insert.go; copy*.go; declare.go; and
// reference.go for the writes of reference tables. stages.go runs a plan that has several statements, each as an
// Execution of its own (inner.go).
//
// # Invariants
//
//   - A server checks the client's own statement, its parameters and the client's rights: the home shard binds it,
//     or the one shard that is asked first for a row with a unique key (guess.go).
//   - A statement that is scattered has the ownership check inside, and counts each row on one shard (share.go).
//   - The client is given no row before every shard has passed that check.
//   - It has one snapshot on each shard, which it takes behind the barrier if the transaction asks for that (parts.go).
//     Of several stages one searches the tables. The others find rows by their keys, and take their latest versions.
//   - The rows that an execution holds are bounded.
package exec
