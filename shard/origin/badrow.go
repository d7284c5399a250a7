package origin

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// blame says what has to change for a load or a write to succeed that has failed.
type blame uint8

const (
	blameTime  blame = iota // nothing: the error may pass, or says where to go instead
	blameTable              // the table, or the role's rights on it
	blameRow                // the values, or the application's trigger, rule or type that refuses them
)

// blameFor classifies an error of the server.
func blameFor(err *pgconn.PgError) blame {
	if err.SeverityUnlocalized != "ERROR" || len(err.Code) < 2 {
		return blameTime
	}
	class := err.Code[:2]
	switch {
	case class == classOurs, class == "40", err.Code == codeLockNotAvailable:
		return blameTime // a trigger may raise these too, to have the write repeated
	case isRaised(err):
		return blameRow
	}
	switch err.Code {
	case codeUndefinedColumn, codeMismatch, codeCannotCoerce, codeGenerated, codeFeature, codeInternal, codeSyntax:
		return blameRow
	case codeDuplicateStatement:
		return blameTime
	}
	switch class {
	case "08", "25", "26", "34", "53", "57", "58", "72", "F0": // the connection, the session or the server
		return blameTime
	case "09", "21", "22", "23", "27", "44", "54", "P0":
		return blameRow
	}
	if err.Where != "" || !slices.Contains(serverClasses, class) {
		return blameRow
	}
	return blameTable
}

// lasting returns the server's error if err is one that will not pass by waiting, and nil otherwise. t is the
// description of the table after the error. An object that is not found may be one of ringside's own, on a shard that
// is about to be set up or upgraded.
func (p *pool) lasting(t *table, err error) *pgconn.PgError {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || blameFor(pg) == blameTime || errors.Is(err, shard.ErrOutcomeUnknown) {
		return nil
	}
	switch pg.Code {
	case codeUndefinedSchema, codeUndefinedTable, codeUndefinedColumn, codeUndefinedFunction:
		if pg.Where == "" && !(t.setUp && p.installed.Load()) {
			return nil
		}
	}
	return pg
}

// serverRefusal is refusal in the words of the server.
func (p *pool) serverRefusal(t *table, pg *pgconn.PgError) error {
	return p.refusal(t, fmt.Sprintf("%s (SQLSTATE %s)", pg.Message, pg.Code))
}

// serverClasses are the classes of SQLSTATEs that PostgreSQL itself uses; any other one is the application's.
var serverClasses = strings.Fields("00 01 02 03 08 09 0A 0B 0F 0L 0P 0Z 10 20 21 22 23 24 25 26 27 28 2B 2D 2F 34 38 39 3B 3D 3F 40 42 44 53 54 55 57 58 72 F0 HV P0 XX")

// keyDetail is how PostgreSQL names the column of a unique or foreign key of one column: Key (email)=(...) already exists.
var keyDetail = regexp.MustCompile(`^Key \(("?)([^",()]+)"?\)=`)

// explain turns the error of a transaction, which was rolled back, into a *shard.BadRowError if it will not pass.
func (w *write) explain(err error) error {
	if timedOutBehindWriter(err) {
		return fmt.Errorf("shard %s: the write's time has ended in a wait: %w", w.pool.name, shard.ErrLocked)
	}
	if refusal, ok := errors.AsType[*UniqueRefusal](err); ok {
		return &shard.BadRowError{Reason: refusal.Error()}
	}
	t := w.statement.table
	switch verdictOf(err) {
	case verdictOutdated:
		return fmt.Errorf("shard %s: table %s keeps being altered: %w", w.pool.name, t.name, shard.ErrLocked)
	case verdictHidden:
		return w.pool.refusal(t, reasonHidden)
	case verdictRekeyed:
		return w.pool.refusal(t, reasonRekeyed)
	case verdictUnwritten:
		if t.secured {
			return w.pool.refusal(t, reasonForbidden)
		}
		return w.pool.refusal(t, reasonSuppressed)
	}
	switch pg := w.pool.lasting(t, err); {
	case pg == nil:
		return err
	case blameFor(pg) == blameTable, pg.Code == codeFeature && t.rules:
		return w.pool.serverRefusal(t, pg)
	default:
		return w.badRow(w.session.ctx, w.session.Conn(), w.statement, pg)
	}
}

// badRow is the error for values that the server has refused. It finds out which column is at fault when PostgreSQL did
// not say.
func (w *write) badRow(ctx context.Context, conn *pgx.Conn, s *statement, pg *pgconn.PgError) error {
	bad := &shard.BadRowError{Column: pg.ColumnName, Reason: pg.Message}
	if w.op.Kind == keyspace.Increment && pg.Code == codeOutOfRange {
		return &shard.BadRowError{Column: w.op.Column, Reason: "increment or decrement would overflow"}
	}
	if bad.Column == "" {
		if m := keyDetail.FindStringSubmatch(pg.Detail); m != nil {
			bad.Column = m[2]
		}
	}
	if bad.Column == "" && pg.ConstraintName != "" {
		bad.Column = constraintColumn(ctx, conn, s.table.quoted, pg.ConstraintName)
	}
	if bad.Column == "" {
		bad.Column = faultyColumn(ctx, conn, s)
	}
	return bad
}

const constraintColumnSQL = `
select a.attname::text from pg_catalog.pg_constraint c
join pg_catalog.pg_attribute a on a.attrelid = c.conrelid and a.attnum = c.conkey[1]
where c.conrelid = pg_catalog.to_regclass($1) and c.conname = $2 and cardinality(c.conkey) = 1`

// constraintColumn returns the only column of a constraint, "" if it has several or that cannot be found out.
func constraintColumn(ctx context.Context, conn *pgx.Conn, table, constraint string) string {
	var name string
	if conn.QueryRow(ctx, constraintColumnSQL, table, constraint).Scan(&name) != nil {
		return ""
	}
	return name
}

// faultyColumn reads the given columns one by one as the statement did, and returns the first that fails, "" if none does.
func faultyColumn(ctx context.Context, conn *pgx.Conn, s *statement) string {
	sql := "select json_populate_record(" + s.table.empty() + ", $1::json) is null"
	for _, c := range s.given {
		record, err := recordOf([]assignment{c})
		if err != nil {
			return c.Name
		}
		var ignored bool
		err = conn.QueryRow(ctx, sql, record).Scan(&ignored)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && blameFor(pg) == blameRow {
			return c.Name
		}
		if err != nil {
			return ""
		}
	}
	return ""
}
