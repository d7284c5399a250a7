// Package bind tells what the names and the values in a statement stand for. It is pure: no socket, no clock, no file.
//
//	Schema     is built from a snapshot and the records of tables. Lookup and Function resolve names on a search path.
//	           CallEffects, CallHarm and RunsTriggers tell what functions and writes may do; harmless.go has the argument.
//	Lag        is what a Schema may be wrong about after DDL that it lacks; Outdates says which DDL it may lack
//	Outliner   reduces a parse tree to its tables, its equalities, and how columns pass from level to level
//	Prove      resolves the columns of an Outline, and proves which operands are shard keys; proof.go has the argument
//	KeyReader  reads those operands, literals or parameters, as the text of the stored values
//
// The proof is here, and not in package plan, because a Schema needs it to tell which policies are local. Package plan
// states the invariants that both keep.
//
// # Code on the server
//
// A shard can tell which tables a statement has used, but not which keys it has looked for. So code on a sharded table
// must be proved to stay on its shard key (codekeys.go). A statement trigger may run on several shards if what it
// writes for one key depends only on the transition rows of that key.
package bind
