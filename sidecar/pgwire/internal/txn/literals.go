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

// A server gives literals their values when it parses, by the clock and by some settings. A client's named statement is
// parsed again in each session, and shared there. This file sees to it that the literals stay the client's own:
//
//  1. A prepares a statement with '2024-01-01 00:00', and then sets another time zone.
//  2. A runs it in a session that parses it under the new zone.
//  3. B has prepared the same under the old zone, and shares it. Both get a time that neither has meant.

var literalSettings = []string{
	"array_nulls", "backslash_quote", clientEncoding, "datestyle", "intervalstyle", "lc_monetary", conformingStrings,
	"timezone", "timezone_abbreviations", "transform_null_equals", "xmloption",
}

// literalSettingsSQL gives a transaction the values of literalSettings, and the role's defaults where they lack one.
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

// literalRules follows literalSettings within a transaction.
type literalRules struct {
	sql   string // as last read from the session; empty: they are the client's
	stale bool
}

// note takes a setting that may have changed.
func (l *literalRules) note(name string) {
	l.stale = l.stale || slices.Contains(literalSettings, strings.ToLower(name))
}

// undo follows a rollback to a savepoint.
func (l *literalRules) undo() { l.stale = l.stale || l.sql != "" }

// literalRules returns the literalSettingsSQL of a transaction's current session. It asks only after a change.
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

func hasStrings(st *exec.Statement) bool {
	return slices.ContainsFunc(st.Scanned.Literals, func(l syntax.Literal) bool { return l.Kind >= syntax.StringLiteral })
}

// dependsOnRules reports whether literalSettings can change the meaning of a statement.
func dependsOnRules(st *exec.Statement) bool {
	return hasStrings(st) || bytes.ContainsFunc(st.SQL, func(r rune) bool { return r >= utf8.RuneSelf }) ||
		bytes.Contains(bytes.ToLower(st.Scanned.Shape), []byte("null"))
}

// Identify gives a named statement that s is about to parse the key by which sessions share it.
func (s *Session) Identify(st *exec.Statement) (err error) {
	if dependsOnRules(st) {
		st.ParsedUnder, err = s.literalRules()
	}
	s.client.giveKeys(st)
	return err
}

// KnowsLiteralRules reports whether the client's transaction has left literalSettings alone.
func (c *Client) KnowsLiteralRules() bool {
	return c.tx == nil || c.tx.settings.literals == literalRules{}
}

// Identify is Session.Identify for a statement that no session parses yet. It requires KnowsLiteralRules.
func (c *Client) Identify(st *exec.Statement) {
	if dependsOnRules(st) {
		st.ParsedUnder = c.settings.literals
	}
	c.giveKeys(st)
}

func (c *Client) giveKeys(st *exec.Statement) {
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

// withoutComments returns a text that is equal for statements which differ only in their comments. For one that has
// none it is the statement's own, under which released builds keep its results too.
func withoutComments(st *exec.Statement) []byte {
	if !bytes.Contains(st.SQL, []byte("/*")) && !bytes.Contains(st.SQL, []byte("--")) {
		return st.SQL
	}
	return st.AppendLiterals(slices.Clip(st.Scanned.Shape))
}

// AsPrepared returns a client's statement as s must have it. That is another one if the client's settings would now
// read it differently than at its Parse. It has its own key, since after DDL a server reads it by the present settings.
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
	variant.RunsUnder, variant.Key = now, wire.KeyOf(st.Key[:], nil, now)
	return &variant, nil
}
