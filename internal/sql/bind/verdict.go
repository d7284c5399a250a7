package bind

import (
	"strings"

	"ringside/internal/sql/syntax"
)

// Verdict says why a statement needs all rows of a sharded table, and what the user can do about it. In both texts
// {table} and {column} stand for the table and its shard column, and {name} for the object that leads to the table.
type Verdict struct{ Reason, Hint string }

// About fills in the table and the name.
func (v Verdict) About(t *Table, name string) Verdict {
	r := strings.NewReplacer("{table}", t.Name, "{column}", t.Column, "{name}", name)
	return Verdict{r.Replace(v.Reason), r.Replace(v.Hint)}
}

// OrOverride ends the hints of the verdicts that a comment in the statement can overrule.
const OrOverride = " If the rows of one shard are all that it needs, say so with /* ringside: key=VALUE */ or" +
	" /* ringside: shard=NAME */."

// The verdicts of the proof by key.
var (
	NoKey = Verdict{"the statement does not confine the sharded table {table} to given values of {column}",
		"Add a condition such as {column} = $1, or join on the shard key of a table that has one." + OrOverride}
	tooComplex = Verdict{"the statement is too complex to find the keys of the sharded table {table}",
		"Split it." + OrOverride}
	manyKeys = Verdict{"the statement has too many values for {column}, the shard key of {table}",
		"Split it." + OrOverride}
	unreadableKey = Verdict{"a value for {column}, the shard key of {table}, cannot be read as a key",
		"Pass it as a plain literal or parameter of the column's type, in UTF8 if it is not ASCII." + OrOverride}
	defaultKey = Verdict{"the statement leaves {column}, the shard key of {table}, to its default",
		"Give {column} a value. For a serial column, get it first with SELECT nextval(...)."}
	defaultID = Verdict{"the statement leaves the column {name} of the sharded table {table} to its sequence",
		"Use a plain INSERT, or get the value first with SELECT nextval(...)."}
	computedKey = Verdict{"the statement computes {column}, the shard key of the new rows of {table}",
		"Compute it first, and pass it as a literal or a parameter." + OrOverride}
	changedKey = Verdict{"the statement may change {column}, the shard key of {table}",
		"Leave {column} out of SET. To give a row another key, use a plain UPDATE."}
	foreignConflict = Verdict{"ON CONFLICT may meet a row of {table} that has another {column}, on another shard",
		"Name a conflict target that includes {column}. It needs a unique index on those columns."}
)

// These say why a statement needs the home shard.
const (
	HomeSequences         = "sequences are on the home shard"
	HomeAdvisoryLocks     = "advisory locks are on the home shard"
	HomeNotifications     = "notifications go through the home shard"
	HomeLargeObjects      = "large objects are on the home shard"
	HomeTemporaryObjects  = "temporary objects are on the home shard"
	HomeMaterializedViews = "materialized views are on the home shard"
	HomeSizes             = "sizes are those of the home shard"
)

// ReservedSetting returns the refusal of a setting, named in lower case, if it is one of ringside's own.
func ReservedSetting(name string) *syntax.Error {
	if !strings.HasPrefix(name, "ringside.") {
		return nil
	}
	return &syntax.Error{Code: "42501", Message: `permission denied to set parameter "` + name + `"`,
		Hint: "The settings ringside.* control ringside's triggers. Give your own settings another prefix."}
}
