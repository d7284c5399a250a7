package origin

// OldSnapshot is the constraint name of an RS002 which says that a row's move has advanced since the snapshot of the
// transaction. The shard may own the row still.
const OldSnapshot = "ringside_snapshot"

// Statements that the SQL endpoint prepares on its clients' sessions (sql/40-endpoint.sql). The session's role needs
// USAGE on the schema ringside and no other right. None returns any content. The checks take no lock that
// a move or a change of the view waits for, and work in READ ONLY and at every isolation level.
const (
	// ServesKeySQL passes if the shard owns a shard key, frozen or not. $1 int4: its vnode; $2 bytea: its text in
	// UTF-8. It fails with RS002, or with RS004 during a cut-over; DETAIL is the new shard, if that is known.
	ServesKeySQL = `select ringside.serves_key($1, $2)
where not exists (select from ringside.plain_vnode p where p.vnode operator(pg_catalog.=) $1)`
	// ServesKeysSQL is ServesKeySQL for each pair of $1 int4[] and $2 bytea[].
	ServesKeysSQL = `select ringside.serves_keys($1, $2)`
	// ServesAllSQL is ServesKeySQL for every shard key.
	ServesAllSQL = `select ringside.serves_all()`
	// ServedSinceSQL follows a check that is repeated after a slow statement. It fails with RS002 if rows may have
	// moved away and back since the first check. $1 int8: at least the milliseconds since that one was sent.
	ServedSinceSQL = `select ringside.served_since($1)`
	// ServesEpochSQL fails with RS001 if the shard's view has a later epoch than $1 int8.
	ServesEpochSQL = `select ringside.serves_epoch($1)`
	// GuardNowSQL fires the transaction's deferred guards, and no other constraint, and makes them immediate. It
	// precedes each statement that may alter or truncate a table, which the server refuses while events are pending.
	GuardNowSQL = `select ringside.guard_now()`
	// GuardPassesSQL returns whether those guards would pass now, and leaves the transaction as it is.
	GuardPassesSQL = `select ringside.guard_passes()`
)
