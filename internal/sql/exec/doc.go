// Package exec runs a statement on several shards. It has one operator for each kind of plan, and knows no socket: an
// operator sends requests to the Sessions of a transaction, reads their answers through cursors, and gives rows to a
// Client. Only the methods of Sessions and Task block, so a fake of these counts a statement's round trips.
//
//	Place      decides, for one execution, the shard of a routed statement or its method (place.go)
//	Execution  is one run of a statement that has a method, from Bind to its last row (execution.go)
//
// The operators are scatter.go with parts.go, merge.go, gather.go, final.go and lockrows.go for SELECT, UPDATE, DELETE
// and MERGE; rekey.go with keystamps.go for rows that change their shard; insert.go; copy*.go; declare.go; and
// reference.go for the writes of reference tables. stages.go runs a plan that has several statements, each as an
// Execution of its own (inner.go).
//
// # Invariants
//
//   - A server checks the client's own statement, its parameters and the client's rights: the home shard binds it,
//     or the one shard that is asked first for a row with a unique key (guess.go).
//   - A statement that is scattered has the ownership check inside, and counts each row on one shard (share.go).
//   - The client is given no row before every shard has passed that check.
//   - It has one snapshot on each shard (parts.go). If the transaction asks for that, these agree (snapshots.go).
//     Of several stages one searches the tables. The others find rows by their keys, and take their latest versions.
//   - The rows that an execution holds are bounded.
//
// # Order
//
// The sidecar compares numbers, times and uuids itself. It asks the home shard for every other order, so it imitates no
// collation.
//
// # Kept plans
//
// A plan is kept by the statement's shape, with holes for its literals. The next execution sends the parts at once.
// Meanwhile the home shard binds the statement, and answers the planner's questions again, such as for a view's
// definition. If the statement calls a user's function, the home shard also gives a stamp of its functions. The rows
// wait for those answers. If the answers or the parts' columns have changed, the sidecar reads the system catalogs,
// plans again and retries the statement.
//
// A read that is a whole transaction needs no BEGIN: each shard gets its requests under one Sync. A stage gets the rows
// of earlier stages as array parameters.
//
// If a kept plan has all its rows on the shard of one row with a unique key, one shard is asked first (guess.go). It
// runs the part with the ownership check, so a row that it finds is the present one. Each event loop guesses the shard
// from 4 MiB of hashes of the rows that it has found (whereabouts.go). A wrong guess only costs a round trip, so
// nothing invalidates the hashes.
package exec
