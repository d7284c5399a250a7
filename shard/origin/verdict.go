package origin

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
)

// verdict is how the statement of a write judges its own result.
//
// COMMIT is sent before the statement's answer is read, so a statement that must not be committed has to fail. Plain
// SQL cannot raise an error, and a shard may be in use before its schema is upgraded, so no function can be relied on.
// The statement therefore casts its verdict to an integer: the verdicts of success are digits, and any other fails the
// cast with a message that quotes it.
type verdict string

const (
	verdictUnapplied verdict = "0" // an insert found the row, or an update or a delete did not
	verdictChanged   verdict = "1"
	verdictInserted  verdict = "2"

	// verdictOutdated: the statement was built for the table as it was before a migration.
	verdictOutdated verdict = "ringside: the table has changed, so the write is repeated"
	// verdictUnwritten: another writer inserted the row at the same time, or a trigger or a policy kept the write out.
	verdictUnwritten verdict = "ringside: the row was not written, so the write is repeated"
	verdictRekeyed   verdict = "ringside: a trigger has changed the key of the row"
	verdictHidden    verdict = "ringside: row security may hide the row"
)

const (
	reasonRekeyed = "a trigger changes the key's columns, so the row would be stored under another key: " +
		"write it under that key"
	reasonSuppressed = "the row was not written: a trigger of the table suppresses the write"
	reasonForbidden  = "the row was not written: row security keeps the role of the dsn from it, or a trigger " +
		"suppresses the write; give the role BYPASSRLS or a policy USING (true), or disable row-level security"
)

func (v verdict) sql() string { return "'" + string(v) + "'" }

// verdictOf returns the verdict by which a statement has failed, or "" if err has another cause.
func verdictOf(err error) verdict {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pg.Code != codeInvalidText || pg.Where != "" {
		return ""
	}
	known := []verdict{verdictOutdated, verdictUnwritten, verdictRekeyed, verdictHidden}
	v, _ := each.Find(known, func(v verdict) bool { return strings.Contains(pg.Message, string(v)) })
	return v
}
