// Package scatter plans a query or a write whose rows are on several shards. The plan gives what one PostgreSQL with
// all rows would give, or Build refuses with 0A000. The package does no I/O, and it computes no value: it rewrites
// SQL, and servers evaluate it.
//
// # Use
//
//  1. Build returns a GenericPlan, or the Questions that only a server can answer. The caller asks them, and calls
//     Build again with all Answers so far.
//  2. The caller may keep the plan for its schema, search path and parameter types. It serves each text that it Fits,
//     while a server still gives its Answers.
//  3. All SQL of a plan is a Template. An execution appends it with a Fill, which has the client's literals, the
//     confinement of each table, the times, and the gathered rows. Equal executions give equal texts.
//
// The planner cannot see the values of the literals that a Template leaves open: literals.go takes them out first.
//
// # The normal form
//
// The server has found the statement valid, so binding (bind*.go, scope.go) only resolves names. Afterwards:
//
//   - Every relation has an alias that no other has, and every column is written alias.column. So a piece of the tree
//     means the same wherever it is put, and a reference shows which pieces depend on each other.
//   - A * is a list of columns, USING and NATURAL are ON, and an item of ORDER BY, GROUP BY or DISTINCT ON that means
//     a column of the result is its position.
//   - Views and WITH queries are subqueries, except for WITH queries that must be evaluated once.
//   - now() and its kin are constants.
//
// # What a shard can compute
//
// Fill.Confine makes each row of a sharded table count on exactly one shard, and rows with equal shard keys on the
// same one. Each mention of such a table has an anchor: the shard of the row that it gives to a row of the result.
// locality.go accepts a relation only if this holds:
//
//	A shard computes exactly those of the relation's true rows whose free anchors are all that shard, provided that
//	it is also the shard of the outer rows for which the relation is evaluated.
//
// With no free anchor, each shard computes the whole relation. With one, the results of the shards are disjoint, and
// their union is the true one. The argument is an induction:
//
//   - A sharded table has one free anchor, and a reference table has none. An inner join has those of both sides.
//   - A row that passes an equality of two keys has both anchors on one shard, so one of them is no longer free. The
//     other may be that of an outer row. A key is a shard key, or a primary key that is compared with itself.
//   - A condition or an expression of one row is computed where the row is. Its subqueries must have no free anchor.
//     key IN (select key ...) may have one, as the rows of other shards are unequal.
//   - An outer join must see all partners of a row, so ON must leave its nullable side no free anchor. A full join
//     needs one on each side, and ON must tie them.
//   - Grouping, a window, DISTINCT, UNION, INTERSECT and EXCEPT must see all rows that they put together, so these
//     must be equal in a key that is never NULL. UNION ALL needs no key.
//   - LIMIT and OFFSET must see all rows, so they allow no free anchor.
//   - A relation without a free anchor must come out the same on each shard, so it may not be volatile, nor pick any
//     of several equal rows.
//
// # The plans
//
// A write must have one free anchor (write.go, merge.go). rekey.go plans for the rows that it takes to other shards.
//
// A query that has one free anchor, but for its own ORDER BY, LIMIT and OFFSET, is streamed (stream.go): each of
// the first limit + offset rows of all is among the first limit + offset of its shard.
//
// Without ORDER BY, the bounds of a UNION ALL count its rows branch by branch (branches.go).
//
// If a query locks rows, the shards must not lock those which one server would not reach (locks.go).
//
// A query of nothing but counts is left to the shards whole, and the caller adds their rows.
//
// Such plans may have all their rows on the shard of one row, which a unique key names (uniquekey.go).
//
// In any other query, gather.go replaces the largest pieces that have one free anchor and depend on no outer row. Each
// becomes a Part, whose gathered rows are the true rows of that piece. What is left has no sharded table, and the home
// shard has all other tables, so it gives the true result whatever it contains. The rest only makes the Parts smaller:
// they take the conditions on them and the columns in use, and begin the aggregates that can be combined (groups.go,
// aggregates.go, early.go), and leave out rows that can have no partner (lookup.go). A write of a home table is
// gathered likewise (homewrite.go).
//
// What none of these can plan is rewritten into several statements that they can (stages.go).
//
// # Stages
//
// Each of these statements is a Stage, and later stages get the rows of earlier ones.
//
//   - UPDATE or DELETE: one query finds the rows and all that they take from elsewhere. The write then takes the latest
//     version of each row by its primary key, and checks its conditions again (stagerows.go). If a concurrent update
//     has changed a column that a correlated subquery or NOT IN used, the statement locks its rows and is retried.
//   - A subquery that locks rows, or that picks primary keys by LIMIT, runs once, before the rest.
//   - INSERT or MERGE: the subqueries and the source are read first.
//   - WITH queries that write: each write runs by itself, in the order of the text. Whatever could see its changes is
//     read before it (stagewith.go).
//   - CREATE TABLE AS and SELECT INTO: the query runs, and its rows then fill a home table.
//   - A query that locks rows and is not streamed: one stage finds the rows, one for each table locks them, and the
//     last runs the query again for those rows (stagelocks.go).
//
// # Rare refusals
//
// docs/reference/sql.md lists the refusals that applications meet. Build also refuses these, each with a hint:
//
//   - A column without a table's name that may belong to a function in FROM or to an outer query.
//   - A MERGE that inserts from a source whose key has another kind of type. For a text key, the same holds if the
//     source may have another collation, or a nondeterministic one.
//   - In stages or over gathered rows: pg_typeof of a column, a function or operator that may be overloaded for a
//     domain, and COLLATE in a CASE or COALESCE that has a subquery.
//   - A write beside an unread WITH query that upserts into the same table.
//   - After a WITH query has written: another write that may change the same rows, needs a foreign key to wait, or
//     follows an AFTER trigger; a STABLE function of the application; an INSERT into the same table, unless the WITH
//     query's rows are read.
//   - RETURNING with a subquery on the new values.
package scatter
