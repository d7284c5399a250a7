// Package restorepoint writes a named restore point to the WAL of every server of a cluster, such that recovery of all
// of them to that name tears no transaction.
//
// A transaction across shards inserts its decision before it prepares a branch, and commits that row after all branches
// are prepared. The row is deleted after all are committed. So while ringside.decision is locked on every shard, each
// such transaction is in one of three states, which recovery finds again wherever in that time a server's point is:
//
//   - It has no decision and no committed branch. Prepared branches are rolled back.
//   - It has a decision, and each branch is prepared or committed. Prepared branches are committed.
//   - It is complete.
//
// The home shard's point comes last, so its sequences are beyond every id that the other shards recover.
//
// The package opens one session on each database, outside of any budget.
package restorepoint
