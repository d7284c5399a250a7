// Package plain lets the most common writes run and commit without PL/pgSQL, which sets itself up anew in each
// transaction. A write is plain if it runs at READ COMMITTED, changes one table, and reaches no code of a user, no
// policy, partition or cascade. The router's schema suggests that (bind.PlainWrite), and the shard decides it, in a
// prepared statement that asks the catalogs only when DDL has ended its plan (shard/origin/sql/45-plain.sql).
//
//	Writes       what each plain write needs, and how its table's check has fared; one for each event loop
//	Transaction  whether all statements of a transaction are plain, and which tables they name
//	Branch       the writes of one session that have skipped triggers
//
// A plain transaction commits behind one check of each table (package commit). A plain write also skips the triggers
// whose work the plan has done: the guard if it has one shard key, and the report of a keyspace if it names all keys.
// The sidecar then puts these keys into the report itself, and sends:
//
//  1. in place of the ownership check, a statement that turns these triggers off, if the table is plain and the shard
//     key's vnode is in no move;
//  2. the write;
//  3. before anything else of the client, a statement that turns them on again, and fails if the table has ceased to be
//     plain since step 1. The write holds the table's lock by then;
//  4. at commit, under the lock that the guard would take, a check that the shard key is still the shard's and that no
//     move needs a note of its rows.
//
// The triggers of cached results stay on. The values of keyed columns are seldom all in the statement, and a WHEN
// clause on the others would cost nearly as much as their function.
//
// # Invariants
//
//   - Triggers are off only between steps 1 and 3, and no savepoint of the client lies between those. So no rollback
//     turns them off again, or takes step 3 back without the write.
//   - No such write commits without steps 3 and 4, whichever way its transaction commits. The check of the table that
//     precedes a plain commit stands for step 3.
//   - No promise rests on the mover's wait for unguarded writes, which only spares them a 40001. So the movers of
//     released builds are safe too.
//
// Everything belongs to the event loop.
package plain
