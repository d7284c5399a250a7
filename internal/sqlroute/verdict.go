package sqlroute

import "strings"

// verdict says why a statement needs all rows of a sharded table, and what the user can do about it. In both texts
// {table} and {column} stand for the table and its shard column, and {name} for the object that leads to the table.
type verdict struct{ reason, hint string }

func (v verdict) about(t *shardedTable, name string) verdict {
	r := strings.NewReplacer("{table}", t.Name, "{column}", t.Column, "{name}", name)
	return verdict{r.Replace(v.reason), r.Replace(v.hint)}
}

const (
	orOverride = " If the rows of one shard are all that it needs, say so with /* ringside: key=VALUE */ or" +
		" /* ringside: shard=NAME */."
	onEachShard = "run it on each shard with /* ringside: shard=NAME */."
)

var (
	noKey = verdict{"the statement does not confine the sharded table {table} to given values of {column}",
		"Add a condition such as {column} = $1, or join on the shard key of a table that has one." + orOverride}
	tooComplex = verdict{"the statement is too complex to find the keys of the sharded table {table}",
		"Split it." + orOverride}
	unreadableKey = verdict{"a value for {column}, the shard key of {table}, cannot be read as a key",
		"Pass it as a plain literal or parameter of the column's type, in UTF8 if it is not ASCII." + orOverride}
	defaultKey = verdict{"the statement leaves {column}, the shard key of {table}, to its default",
		"Give {column} a value. For a serial column, get it first with SELECT nextval(...)."}
	defaultID = verdict{"the statement leaves the column {name} of the sharded table {table} to its sequence",
		"Use a plain INSERT, or get the value first with SELECT nextval(...)."}
	computedKey = verdict{"the statement computes {column}, the shard key of the new rows of {table}",
		"Compute it first, and pass it as a literal or a parameter." + orOverride}
	changedKey = verdict{"the statement may change {column}, the shard key of {table}",
		"Leave {column} out of SET. To give a row another key, delete the old row and insert the new one."}
	foreignConflict = verdict{"ON CONFLICT may meet a row of {table} that has another {column}, on another shard",
		"Name a conflict target that includes {column}. It needs a unique index on those columns."}
	besideHome = verdict{"the statement uses the sharded table {table} and needs the home shard: {name}",
		"Split it in two, shard its tables by the same key, or run ringside table reference."}
	throughTrigger = verdict{"a trigger of the sharded table {table} uses the home table {name}",
		"Shard {name} by the same key. If each shard is meant to have its own, write " + eachShard +
			" into the function that names it."}
	triggerOnHome = verdict{"a trigger of {name} uses the sharded table {table}, and would run on the home shard alone",
		"Shard {name} by the same key, or do the trigger's work in a statement of its own."}
	throughRelation = verdict{"{name} reaches the sharded table {table}",
		"Name the table itself, with a condition on {column}." + orOverride}
	throughFunction = verdict{"the function {name} may use the sharded table {table}",
		"Send its statements one by one." + orOverride}
	besideFunction = verdict{"the function {name} may use home tables, and the statement uses the sharded table {table}",
		"Call it in a statement of its own, or declare it IMMUTABLE if it is." + orOverride}
	inBlock = verdict{"the DO block names the sharded table {table}, or an object that reaches it",
		"Send its statements one by one, or " + onEachShard}
	prepared = verdict{"PREPARE names the sharded table {table}, and EXECUTE is not routed",
		"Use the prepared statements of your driver."}
	storedResult = verdict{"the statement stores rows of the sharded table {table} in a relation on the home shard",
		"Read the rows by key, and insert them in a statement of their own."}
	refreshed = verdict{"the materialized view {name} stores rows of the sharded table {table} on the home shard",
		"Make it a plain view, or a table that you fill with the result of its query."}
	temporaryReader = verdict{"the temporary object would read the sharded table {table} on the home shard alone",
		"Name the table itself in your queries."}
	hiddenTable = verdict{"the temporary relation would hide the sharded table {table}",
		"Give it another name."}
	hiddenName = verdict{"the temporary relation {name} hides the sharded table {table}",
		"Rename or drop it, or write the name that you mean with its schema."}
	lockedTable = verdict{"LOCK would lock the sharded table {table} on one shard alone",
		"Lock rows with SELECT ... FOR UPDATE, or " + onEachShard}
	copiedOut = verdict{"COPY reads all rows of the sharded table {table}",
		"Use COPY (SELECT ... WHERE {column} = ...) TO, or " + onEachShard}
	copiedIn = verdict{"COPY may bring rows for any shard of the table {table}",
		"Use INSERT, or send the rows of one key with /* ringside: key=VALUE */."}

	// These name no table.
	referenceFromSharded = verdict{"the statement writes a reference table, and uses a sharded table",
		"Read the rows first, and write them in a statement of their own."}
	hiddenRelation = verdict{"the statement uses a sharded table, and a temporary relation that hides a permanent one",
		"Rename or drop it, or write the name that you mean with its schema."}
	runsQueries = verdict{"the statement calls a function that runs queries of its own, which may read sharded tables",
		"Send the query itself." + orOverride}
	foreignName = verdict{"the statement has a name that is not ASCII, and client_encoding is not UTF8",
		"Set client_encoding to UTF8."}
)

func unparsable(err error) verdict {
	return verdict{"the statement may use the sharded table {table}, and does not parse: " + err.Error(),
		"Correct it." + orOverride}
}

// Why a statement needs the home shard.
const (
	sequences         = "sequences are on the home shard"
	advisoryLocks     = "advisory locks are on the home shard"
	notifications     = "notifications go through the home shard"
	largeObjects      = "large objects are on the home shard"
	temporaryObjects  = "temporary objects are on the home shard"
	materializedViews = "materialized views are on the home shard"
)

var errTwoPhase = &Error{Code: "0A000", Message: "prepared transactions are not supported through ringside",
	Hint: "Use COMMIT, or connect to the shard itself."}

// reservedSetting returns the refusal of a setting, named in lower case, if it is one of ringside's own.
func reservedSetting(name string) *Error {
	if !strings.HasPrefix(name, "ringside.") {
		return nil
	}
	return &Error{Code: "42501", Message: `permission denied to set parameter "` + name + `"`,
		Hint: "The settings ringside.* control ringside's triggers. Give your own settings another prefix."}
}
