package txn

import (
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/display"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/unique"
)

// writeError returns the error that a single server would give a write that causes the violation v. shown is true if
// the writer may see the key's values.
func writeError(v *unique.Violation, shown bool) *pgconn.PgError {
	e := violationError(v, v.Error())
	switch e.Routine = "_bt_check_unique"; {
	case v.Exclusion && !shown:
		e.Detail = "Key conflicts with existing key."
	case !shown:
	case v.Detail != "":
		e.Detail = v.Detail
	case v.Exclusion:
		e.Detail = fmt.Sprintf("Key (%s)=(%s) conflicts with existing key (%[1]s)=(%[3]s).", v.Label, v.Values, v.Held)
	default:
		e.Detail = fmt.Sprintf("Key (%s)=(%s) already exists.", v.Label, v.Values)
	}
	if v.Exclusion {
		e.Routine = "check_exclusion_or_unique_constraint"
	}
	return e
}

// buildError returns the error that a single server would give a statement that builds an index over rows with the
// violation v. shown is true if the client may see the key's values.
func buildError(v *unique.Violation, shown bool) *pgconn.PgError {
	e := violationError(v, `could not create unique index "`+v.Constraint+`"`)
	if e.Detail = "Duplicate keys exist."; v.Exclusion {
		e.Message = `could not create exclusion constraint "` + v.Constraint + `"`
		e.Detail = "Key conflicts exist."
	}
	switch {
	case shown && v.Exclusion:
		e.Detail = fmt.Sprintf("Key (%s)=(%s) conflicts with key (%[1]s)=(%[3]s).", v.Label, v.Values, v.Held)
	case shown:
		e.Detail = fmt.Sprintf("Key (%s)=(%s) is duplicated.", v.Label, v.Values)
	}
	return e
}

// errUncaught returns the refusal for a violation that a single server might have raised inside an EXCEPTION block. The
// sidecar finds it only after the code has ended, so the block cannot handle it.
func errUncaught(v *unique.Violation) error {
	return sqlerr.Refuse(sqlerr.NotSupported, "Send the statement of that block yourself, and handle its error.",
		"rows on two shards violate %s, and an EXCEPTION block cannot handle that", v.Index)
}

// errUnprobed returns the refusal of DDL after which ringside's role could not probe the index.
func errUnprobed(index unique.Index) error {
	accept := display.Command("table", "unique", index.Index, "--per-shard")
	return sqlerr.Refuse(sqlerr.NotSupported, "First "+index.Cure+", or run `"+accept+"`.",
		"%s could not be enforced across shards: %s", index.Index, index.Obstacle)
}

// violationError returns an error with the message, and with the SQLSTATE and the names of the violated constraint.
func violationError(v *unique.Violation, message string) *pgconn.PgError {
	e := &pgconn.PgError{
		Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "23505", Message: message,
		SchemaName: v.Schema, TableName: v.Table, ConstraintName: v.Constraint,
	}
	if v.Exclusion {
		e.Code = "23P01"
	}
	return e
}
