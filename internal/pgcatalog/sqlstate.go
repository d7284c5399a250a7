package pgcatalog

import (
	"errors"
	"strings"
)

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

// Recurs reports whether err is a server's error that the same statement will meet again until somebody changes the
// database. An outage, overload, a timeout, a conflict, and the internal errors that concurrent DDL can cause are not.
func Recurs(err error) bool {
	const (
		lockNotAvailable = "55P03"
		undefinedFile    = "58P01" // such as an extension's library
	)
	state := SQLState(err)
	if len(state) < 2 || state == lockNotAvailable {
		return false
	}
	if state == undefinedFile {
		return true
	}
	switch state[:2] {
	case "08", "40", "53", "57", "58", "XX":
		return false
	}
	return true
}

// LoginRecurs is Recurs for a login to a server that answers other sessions. There a system error or an internal one
// lasts too: it is how the server reports a role's preloaded library that is missing or does not load.
func LoginRecurs(err error) bool {
	state := SQLState(err)
	return Recurs(err) || strings.HasPrefix(state, "58") || strings.HasPrefix(state, "XX")
}

// CureOf says what an operator can do about an error of one of this package's queries that recurs.
func CureOf(err error) string {
	const insufficientPrivilege = "42501"
	if SQLState(err) == insufficientPrivilege {
		return "grant the right that the error names"
	}
	return "restore what the error names, or upgrade ringside if this version of PostgreSQL lacks it"
}
