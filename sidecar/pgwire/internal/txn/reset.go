package txn

import (
	"cmp"
	"fmt"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file resets a session that one client has used, and gives it the settings of the next client.

var (
	// resetSettings are the statements that return a session's role and settings to their defaults.
	resetSettings = ownAll("set session authorization default", "reset all")
	// resetRest are the statements that remove a client's cursors, channels, temporary objects and sequence values from
	// a session. unlockSQL follows them.
	resetRest = ownAll("close all", "unlisten *", "discard temp", "discard sequences")

	// unlockSQL releases all advisory locks of a session but those of ringside. $1 is the session's connection slot,
	// and $2 is its mark (see Session.mark).
	unlockSQL = "select " + holdSlotSQL + ", pg_catalog.pg_advisory_unlock_all(), " + retakeSlotSQL
	// unlockStatement is unlockSQL as a prepared statement.
	unlockStatement = wire.Own(unlockSQL)
	// commitStatement ends the transaction in which sendReset runs.
	commitStatement = wire.Own("commit")

	// resetSettingsSQL is resetSettings as the text of one Query, which ends with a semicolon.
	resetSettingsSQL = joinAll(resetSettings)
	// resetRestFormat is resetRest and unlockSQL as the text of one Query, which ends with a semicolon. It has
	// formatting verbs in place of the two parameters.
	resetRestFormat = joinAll(resetRest) + strings.NewReplacer("$1", "%[1]d", "$2", "%[2]d").Replace(unlockSQL) + "; "
)

// ownAll makes a statement of the sidecar's own from each text.
func ownAll(texts ...string) []*wire.Statement {
	return each.Map(texts, wire.Own)
}

// joinAll returns the texts of the statements, each followed by a semicolon.
func joinAll(statements []*wire.Statement) (sql string) {
	for _, st := range statements {
		sql += string(st.SQL) + "; "
	}
	return sql
}

// resetRestSQL returns the text of a Query that removes from s all that a client may have left there, except settings
// and prepared statements.
func resetRestSQL(s *Session) string {
	return fmt.Sprintf(resetRestFormat, s.Server.Slot, s.Server.Owner)
}

// has reports whether the session is known to have exactly the wanted settings.
func (s *Session) has(wanted *settings) bool { return cmp.Or(s.settings, noSettings).sql == wanted.sql }

// configure gives the session the wanted settings, and removes what another client may have left in it. It waits for
// the result, since the client's statement must not run if that fails. It sends nothing if the session needs no reset,
// or has settings whose names are unknown, which a reset would lose.
func (s *Session) configure(wanted *settings) error {
	if s.Lost() != nil {
		return s.Lost()
	}
	fits := !s.needsFullReset && s.has(wanted)
	// A reset would lose the settings whose names are unknown. A session with such settings needs none, since its
	// client has changed settings in no other session.
	if fits || s.hasUnnamed {
		s.settings = wanted
		return nil
	}
	sql := resetSettingsSQL
	if s.needsFullReset {
		s.sequences.ReadValues()
		sql += resetRestSQL(s)
	}
	s.quiet = true
	s.settings = unknownSettings
	err := s.Exec(sql + wanted.sql)
	if s.quiet = false; err == nil {
		s.settings = wanted
		s.dirty = s.dirty && !s.needsFullReset
		s.needsFullReset = false
		s.unread = false
	}
	return err
}

// sendReset sends the statements that give the session the wanted settings and remove what another client may have
// left, and does not wait for the result. It reports false, and sends nothing, if no reset is needed or one must be
// waited for. The caller then calls configure.
//
// No Sync follows the reset, so the server skips the client's statement if the reset fails. The reset is a transaction
// of its own, so it stays in force if that statement fails.
//
// A server reports changed parameters only with its next ReadyForQuery, and only the net change. The sidecar scans the
// client's next text by client_encoding and standard_conforming_strings, so these two must be right already.
func (s *Session) sendReset(wanted *settings) bool {
	same := func(name string) bool { return s.Parameter(name) == wanted.reported[name] }
	if s.Lost() != nil || s.kept || !s.needsFullReset && s.has(wanted) || !same(clientEncoding) || !same(conformingStrings) {
		return false
	}
	s.reset.from = s.Next()
	s.Post(beginStatement, wire.NoArguments)
	if s.needsFullReset && s.sequences.ReadValues() {
		s.Flush() // Otherwise the client that needs these values would wait for the new client's statement.
	}
	for _, st := range resetSettings {
		s.Post(st, wire.NoArguments)
	}
	if s.needsFullReset {
		for _, st := range resetRest {
			s.Post(st, wire.NoArguments)
		}
		s.Post(unlockStatement, wire.BinaryArguments(s.slot(), s.mark()))
	}
	if wanted.sql != "" {
		s.Post(&wire.Statement{SQL: []byte(wanted.sql)}, wire.NoArguments)
	}
	s.Post(commitStatement, wire.NoArguments)
	s.reset.until = s.Next()
	s.client.ParametersChanged = s.client.ParametersChanged || !s.has(wanted)
	s.settings = wanted
	s.dirty = s.dirty && !s.needsFullReset
	s.needsFullReset = false
	s.unread = false
	return true
}

// messageRange is a range of consecutive messages that were sent to a session.
type messageRange struct {
	// from is the position of the first message of the range.
	from backend.Position
	// until is the position after the last message of the range.
	until backend.Position
}

// resetting reports whether the server is still answering the statements by which sendReset has last cleared the
// session for its client.
func (s *Session) resetting() bool {
	return s.Answering() >= s.reset.from && s.Answering() < s.reset.until
}

// resetFailed reports whether the server has failed one of the statements by which sendReset has last cleared the
// session for its client, and so has run nothing of the client's.
func (s *Session) resetFailed() bool {
	fault := s.Fault()
	return fault.Told && fault.At >= s.reset.from && fault.At < s.reset.until
}
