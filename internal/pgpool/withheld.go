package pgpool

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// EmitMessageSQL is the cheapest expression that writes to the WAL.
const EmitMessageSQL = `pg_catalog.pg_logical_emit_message(true, 'ringside_durable', '')`

// WriteWALSQL is an expression that writes to the WAL and leaves nothing behind, so that its transaction's commit waits
// for the disk and the standbys. It stands in for a withheld pg_logical_emit_message, which costs less.
const WriteWALSQL = `pg_catalog.lo_unlink(pg_catalog.lo_create(0))`

// IsWithheld reports whether err is one by which servers refuse a function.
func IsWithheld(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains(pgcatalog.WithheldCodes(), pg.Code)
}

// FirstOffered calls run with one of several equivalent pieces of SQL after the other, while the server withholds a
// function, and returns the last error. conn remembers the piece that has worked. It must be outside of a transaction.
func FirstOffered(conn *pgx.Conn, run func(sql string) error, alternatives ...string) (err error) {
	notes, key := conn.PgConn().CustomData(), alternatives[0]
	first, _ := notes[key].(int)
	for i := first; i < len(alternatives); i++ {
		err = run(alternatives[i])
		if err == nil {
			notes[key] = i
		}
		if !IsWithheld(err) {
			break
		}
	}
	return err
}
