package plan

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

const onEachShard = "run it on each shard with /* ringside: shard=NAME */."

var (
	besideHome = bind.Verdict{
		Reason: "the statement uses the sharded table {table} and needs the home shard: {name}",
		Hint:   "Split it in two, shard its tables by the same key, or run ringside table reference."}
	throughRelation = bind.Verdict{
		Reason: "{name} reaches the sharded table {table}",
		Hint:   "Name the table itself, with a condition on {column}." + bind.OrOverride}
	throughFunction = bind.Verdict{
		Reason: "the function {name} may use the sharded table {table}",
		Hint:   "Send its statements one by one." + bind.OrOverride}
	besideFunction = bind.Verdict{
		Reason: "the function {name} may use home tables, and the statement uses the sharded table {table}",
		Hint:   "Call it in a statement of its own, or declare it IMMUTABLE if it is." + bind.OrOverride}
	inBlock = bind.Verdict{
		Reason: "the DO block names the sharded table {table}, or an object that reaches it",
		Hint:   "Send its statements one by one, or " + onEachShard}
	prepared = bind.Verdict{
		Reason: "PREPARE names the sharded table {table}, and EXECUTE is not routed",
		Hint:   "Use the prepared statements of your driver."}
	storedResult = bind.Verdict{
		Reason: "the statement stores rows of the sharded table {table} in a relation on the home shard",
		Hint:   "Use a table or a plain view in place of a materialized view."}
	refreshed = bind.Verdict{
		Reason: "the materialized view {name} stores rows of the sharded table {table} on the home shard",
		Hint:   "Make it a plain view, or a table that you fill with the result of its query."}
	temporaryReader = bind.Verdict{
		Reason: "the temporary object would read the sharded table {table} on the home shard alone",
		Hint:   "Name the table itself in your queries."}
	storedAsSharded = bind.Verdict{
		Reason: "the new table would be the sharded table {table}, with all its rows on the home shard",
		Hint:   "Create the table, and then insert the rows."}
	hiddenTable = bind.Verdict{
		Reason: "the temporary relation would hide the sharded table {table}",
		Hint:   "Give it another name."}
	hiddenName = bind.Verdict{
		Reason: "the temporary relation {name} hides the sharded table {table}",
		Hint:   "Rename or drop it, or write the name that you mean with its schema."}
	lockedTable = bind.Verdict{
		Reason: "LOCK would lock the sharded table {table} on one shard alone",
		Hint:   "Lock rows with SELECT ... FOR UPDATE, or " + onEachShard}
	copiedOut = bind.Verdict{
		Reason: "COPY reads all rows of the sharded table {table}",
		Hint:   "Use COPY (SELECT ... WHERE {column} = ...) TO, or " + onEachShard}
	copiedIn = bind.Verdict{
		Reason: "COPY may bring rows for any shard of the table {table}",
		Hint:   "Use INSERT, or send the rows of one key with /* ringside: key=VALUE */."}

	// These name no table.
	referenceFromSharded = bind.Verdict{
		Reason: "the statement writes a reference table, and uses a sharded table",
		Hint:   "Read the rows first, and write them in a statement of their own."}
	hiddenRelation = bind.Verdict{
		Reason: "the statement uses a sharded table, and a temporary relation that hides a permanent one",
		Hint:   "Rename or drop it, or write the name that you mean with its schema."}
	runsQueries = bind.Verdict{
		Reason: "the statement calls a function that runs queries of its own, which may read sharded tables",
		Hint:   "Send the query itself." + bind.OrOverride}
	foreignName = bind.Verdict{
		Reason: "the statement has a name that is not ASCII, and client_encoding is not UTF8",
		Hint:   "Set client_encoding to UTF8."}
)

func unparsable(err error) bind.Verdict {
	return bind.Verdict{
		Reason: "the statement may use the sharded table {table}, and does not parse: " + err.Error(),
		Hint:   "Correct it." + bind.OrOverride}
}

// PrepareTag is the Tag of PREPARE TRANSACTION, which is refused.
const PrepareTag = "PREPARE TRANSACTION"

var errTwoPhase = &syntax.Error{Code: "0A000", Message: "prepared transactions are not supported through ringside",
	Hint: "Use COMMIT, or connect to the shard itself."}
