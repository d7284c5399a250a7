package exec

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// misfitError is the refusal of a statement whose plan does not fit the shards' tables. A migration may be the reason.
type misfitError struct{ *pgconn.PgError }

func (e misfitError) Unwrap() error { return e.PgError }

func misfit(hint, format string, args ...any) error {
	return misfitError{sqlerr.Refuse(sqlerr.NotSupported, hint, format, args...)}
}

var errOtherTypes = misfit("Cast the columns of the result to the types that you want.",
	"the statement needs several shards, and its result would have other types")

// ofRewritten restates an error for the client, which has never seen the text that it is about. The client's own
// statement is valid, so a server's complaint about the text means that the plan does not fit it. views says that the
// text has the definitions of views.
func ofRewritten(err error, views bool) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case ok && pg.Routine == "RevalidateCachedQuery" && pg.Where == "":
		return misfitError{pg}
	case !ok || sqlerr.IsConflict(err) || pg.Position == 0 && !strings.HasPrefix(pg.Code, "42"):
		return err
	case pg.Code == sqlerr.NoPrivilege && views:
		return sqlerr.Refuse(sqlerr.NotSupported, "Grant the role SELECT on the tables of the view.",
			"a view over several shards is read with the client's own rights: %s", pg.Message)
	case strings.HasPrefix(pg.Code, "42") && pg.Code != sqlerr.NoPrivilege && !isTaken(pg.Code) && pg.Where == "":
		return misfit("Add a condition on the shard key, or simplify the statement.",
			"the statement needs several shards, and cannot be split: %s", pg.Message)
	}
	restated := *pg
	restated.Position = 0
	return &restated
}

// isTaken reports whether a SQLSTATE says that the name of a new table, or of its row type, exists.
func isTaken(state string) bool { return state == "42P07" || state == "42710" }

// sameType compares columns of different shards, on which the types of users have different OIDs.
func sameType(a, b wire.Column) bool {
	return min(a.OID, wire.FirstUserOID) == min(b.OID, wire.FirstUserOID)
}

// sameColumns checks that a cursor has the columns that its statement has on another shard.
func sameColumns(other string, columns []wire.Column, c *Cursor) error {
	if slices.EqualFunc(c.columns, columns, sameType) {
		return nil
	}
	return misfit("Run the same migrations on every shard.",
		"the statement's columns have other types on shard %s than on %s", c.shard, other)
}
