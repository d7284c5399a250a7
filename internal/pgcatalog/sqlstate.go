package pgcatalog

import "errors"

// serverError is a *pgconn.PgError.
type serverError interface {
	error
	SQLState() string
}

// SQLState returns the SQLSTATE of an error; empty if it has none.
func SQLState(err error) string {
	if pg, ok := errors.AsType[serverError](err); ok {
		return pg.SQLState()
	}
	return ""
}
