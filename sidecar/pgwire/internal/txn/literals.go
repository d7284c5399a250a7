package txn

import (
	"bytes"
	"crypto/rand"
	"slices"
	"strings"
	"unicode/utf8"

	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// A server gives literals their values when it parses a statement, by the clock and by some settings. A client's named
// statement is parsed again in each session, where other clients share it. This file makes sure that the literals keep
// the values that the client meant. Without that:
//
//  1. A prepares a statement with '2024-01-01 00:00', and then sets another time zone.
//  2. A runs it in a session that parses it under the new zone.
//  3. B has prepared the same under the old zone, and shares it. Both get a time that neither has meant.

// literalSettings are the settings that affect how a server reads the literals of a statement.
var literalSettings = []string{
	"array_nulls", "backslash_quote", clientEncoding, "datestyle", "intervalstyle", "lc_monetary", conformingStrings,
	"timezone", "timezone_abbreviations", "transform_null_equals", "xmloption",
}

// literalSettingsSQL returns a statement that sets each of literalSettings for one transaction: to its entry in values,
// or to the role's default if it has none. The text also serves as a key for those values.
func literalSettingsSQL(values map[string]string) string {
	var calls []string
	for _, name := range literalSettings {
		argument := "null"
		if value, has := values[name]; has {
			argument = literal(value)
		}
		calls = append(calls, "pg_catalog.set_config('"+name+"', "+argument+", true)")
	}
	return "select " + strings.Join(calls, ", ")
}

// literalRules tracks a transaction's changes of the settings that affect how literals are read (literalSettings).
type literalRules struct {
	// sql is the statement that would set the time zone and the other settings that affect literals to the values last
	// read from the session (see literalSettingsSQL). It is empty if the transaction has not read them, so that the
	// client's settings apply.
	sql string
	// stale is true if a setting that affects literals may have changed since the sidecar last read it from the
	// session, so that it must be read again.
	stale bool
}

// note records that the named setting may have changed. It ignores a setting that does not affect literals.
func (l *literalRules) note(name string) {
	l.stale = l.stale || slices.Contains(literalSettings, strings.ToLower(name))
}

// undo marks the values read from the session as stale, since a rollback to a savepoint may have undone them.
func (l *literalRules) undo() { l.stale = l.stale || l.sql != "" }

// literalRules returns the settings by which s reads literals, such as the time zone, as the text of a statement that
// sets them. s must be the transaction's current session. It queries the server, and waits, only if the transaction may
// have changed them since they were last read.
func (s *Session) literalRules() (string, error) {
	c := s.client
	l := &c.tx.settings.literals
	if l.stale {
		answer := s.Ask(settingsStatement, wire.Array[string](wire.OIDBytea, nil))
		if err := s.Await(); err != nil {
			return "", err
		}
		l.sql = literalSettingsSQL(c.valuesOf(answer.Rows))
		l.stale = false
	}
	if l.sql != "" {
		return l.sql, nil
	}
	return c.settings.literals, nil
}

// hasStrings reports whether st has a string literal.
func hasStrings(st *exec.Statement) bool {
	return slices.ContainsFunc(st.Scanned.Literals, func(l syntax.Literal) bool { return l.Kind >= syntax.StringLiteral })
}

// dependsOnRules reports whether literalSettings can change the meaning of a statement.
func dependsOnRules(st *exec.Statement) bool {
	return hasStrings(st) || bytes.ContainsFunc(st.SQL, func(r rune) bool { return r >= utf8.RuneSelf }) ||
		bytes.Contains(bytes.ToLower(st.Scanned.Shape), []byte("null"))
}

// Identify sets the cache keys of st, a client's named statement that s is about to parse. Clients share a prepared
// statement, or its cached results, only if the keys are equal. It also records the settings by which the literals are
// read, for which it may query s.
func (s *Session) Identify(st *exec.Statement) (err error) {
	if dependsOnRules(st) {
		st.ParsedUnder, err = s.literalRules()
	}
	s.client.setStatementKeys(st)
	return err
}

// KnowsLiteralRules reports whether the sidecar knows, without asking a session, the client's values of the settings
// that affect how literals are read, such as TimeZone and DateStyle. It does unless the open transaction may have
// changed one of them.
func (c *Client) KnowsLiteralRules() bool {
	return c.tx == nil || c.tx.settings.literals == literalRules{}
}

// Identify sets the cache keys of st by which clients share prepared statements and cached results, for a named
// statement whose Parse is answered without a session. It also records in st the settings by which its literals are
// read. It requires KnowsLiteralRules.
func (c *Client) Identify(st *exec.Statement) {
	if dependsOnRules(st) {
		st.ParsedUnder = c.settings.literals
	}
	c.setStatementKeys(st)
}

// setStatementKeys sets st.Key, under which sessions share the prepared statement, and for a SELECT st.ResultKey, under
// which its results are cached. A statement with a literal that reads the clock, such as 'now', gets a random Key and
// is never shared. On a cluster with one shard, every statement also gets the present time as st.NotBefore, so that
// a session which has prepared the same text earlier parses it anew.
func (c *Client) setStatementKeys(st *exec.Statement) {
	sharedBy := c.Parsing() + st.ParsedUnder
	if cacheable.ReadsClock(&st.Scanned, nil) {
		sharedBy = rand.Text()
	}
	st.Key = wire.KeyOf(st.SQL, st.Types, sharedBy)
	if st.Plan != nil && st.Plan.Select != nil {
		st.ResultKey = wire.KeyOf(withoutComments(st), st.Types, c.settings.builtIn+st.ParsedUnder)
	}
	c.m.noteParse(st)
}

// withoutComments returns a text that is equal for statements which differ only in their comments. For a statement
// without comments that is its own text, under which earlier releases cache its results too.
func withoutComments(st *exec.Statement) []byte {
	if !bytes.Contains(st.SQL, []byte("/*")) && !bytes.Contains(st.SQL, []byte("--")) {
		return st.SQL
	}
	return st.AppendLiterals(slices.Clip(st.Scanned.Shape))
}

// AsPrepared returns the form of the client's prepared statement st that s must run. That is st itself, unless the
// client's present settings would read its literals differently than at its Parse. Then it is a copy with a key of its
// own, since after DDL a server parses it again under the present settings. It may query s for those settings. It also
// has sessions parse st again if a new object may hide one that st names (Manager.noteRun).
func (s *Session) AsPrepared(st *exec.Statement) (*exec.Statement, error) {
	s.m.noteRun(st)
	if st.ParsedUnder == "" {
		return st, nil
	}
	now, err := s.literalRules()
	if err != nil || now == st.ParsedUnder {
		return st, err
	}
	variant := *st
	variant.RunsUnder = now
	variant.Key = wire.KeyOf(st.Key[:], nil, now)
	return &variant, nil
}
