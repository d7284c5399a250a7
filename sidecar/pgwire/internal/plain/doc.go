// Package plain lets the most common writes run and commit without PL/pgSQL, which sets itself up anew in each
// transaction. The manual calls them fast-path writes. A write is plain if it runs at READ COMMITTED, changes one
// table, and reaches no code of a user, no policy, partition or cascade. The router's schema suggests that
// (bind.PlainWrite), and the shard decides it, in a prepared statement that asks the catalogs only when DDL has ended
// its plan (shard/origin/sql/45-plain.sql).
//
//	Writes       what each plain write needs, and how its table's check has fared; one for each event loop
//	Transaction  whether all statements of a transaction are plain, and which tables they name
//	Branch       the triggers that one session has turned off, and the tables that it has confirmed
//
// A plain transaction commits behind one check of each table (package commit). A plain write also skips the triggers
// whose work is done: the guard if a fence (package rest) covers its shard keys, and the report of a keyspace if it
// names all keys. The sidecar then puts these keys into the report itself. The table's check comes first instead:
//
//  1. The session takes the lock that the write would take. From then on no other session can change the result.
//  2. One statement checks the table, and turns these triggers off if it is plain.
//  3. They stay off for further plain writes, and for statements that only read tables.
//
// Step 1 takes the lock by describing "explain delete from only TABLE", which is never run. A table that is not plain
// keeps its triggers, and commits in the ordinary way.
//
// The triggers of cached results stay on. The values of keyed columns are seldom all in the statement, and a WHEN
// clause on the others would cost nearly as much as their function.
//
// # Invariants
//
//   - Triggers are on before any other statement of the client, and before a commit fires a deferred trigger of a table
//     that is not plain. So no savepoint of the client has them off, and no rollback turns them off again.
//   - A write skips triggers only on a table that is plain at that moment, so no later check has to fail it.
//
// Everything belongs to the event loop.
package plain
