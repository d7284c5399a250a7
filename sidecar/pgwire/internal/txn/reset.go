package txn

import (
	"cmp"
	"fmt"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file makes a session that another client has used fit for the next one.

// The statements that take a session's settings back, and those that remove the other things which a client may have
// left in it, the values for lastval among them. unlockSQL follows the latter.
var (
	resetSettings = ownAll("set session authorization default", "reset all")
	resetRest     = ownAll("close all", "unlisten *", "discard temp", "discard sequences")

	unlockSQL       = "select " + holdSlotSQL + ", pg_catalog.pg_advisory_unlock_all(), " + retakeSlotSQL
	unlockStatement = wire.Own(unlockSQL)
	commitStatement = wire.Own("commit")

	// The same for a Query, each with a semicolon at its end.
	resetSettingsSQL = joinAll(resetSettings)
	resetRestFormat  = joinAll(resetRest) + strings.NewReplacer("$1", "%[1]d", "$2", "%[2]d").Replace(unlockSQL) + "; "
)

func ownAll(texts ...string) []*wire.Statement {
	return each.Map(texts, wire.Own)
}

func joinAll(statements []*wire.Statement) (sql string) {
	for _, st := range statements {
		sql += string(st.SQL) + "; "
	}
	return sql
}

func resetRestSQL(s *Session) string {
	return fmt.Sprintf(resetRestFormat, s.Server.Slot, s.Server.Owner)
}

// has reports whether the session has these settings.
func (s *Session) has(wanted *settings) bool { return cmp.Or(s.settings, noSettings).sql == wanted.sql }

// configure gives the session settings, and removes what another client may have left in it. It waits for the result,
// since the client's statement must not run if that fails.
func (s *Session) configure(wanted *settings) error {
	if s.Lost() != nil {
		return s.Lost()
	}
	fits := !s.foreign && s.has(wanted)
	if fits || s.hasUnnamed { // a reset would lose those, and its client has changed settings in no other session
		s.settings = wanted
		return nil
	}
	sql := resetSettingsSQL
	if s.foreign {
		s.sequences.ReadValues()
		sql += resetRestSQL(s)
	}
	s.quiet = true
	s.settings = unknownSettings
	err := s.Exec(sql + wanted.sql)
	if s.quiet = false; err == nil {
		s.settings = wanted
		s.dirty = s.dirty && !s.foreign
		s.foreign = false
		s.unread = false
	}
	return err
}

// sendReset is configure that does not wait. It reports false, and sends nothing, if the caller has to use that.
//
// No Sync follows the reset, so if it fails the server skips the client's statement. It is a transaction of its own, so
// it stays if that statement fails. A server reports changed parameters only with its next ReadyForQuery, and only the
// net change. So the two by which a client's next text is scanned must be right already.
func (s *Session) sendReset(wanted *settings) bool {
	same := func(name string) bool { return s.Parameter(name) == wanted.reported[name] }
	if s.Lost() != nil || s.kept || !s.foreign && s.has(wanted) || !same(clientEncoding) || !same(conformingStrings) {
		return false
	}
	s.reset.from = s.Next()
	s.Post(beginStatement, wire.NoArguments)
	if s.foreign && s.sequences.ReadValues() {
		s.Flush() // or their client would wait for the statement of this one
	}
	for _, st := range resetSettings {
		s.Post(st, wire.NoArguments)
	}
	if s.foreign {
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
	s.dirty = s.dirty && !s.foreign
	s.foreign = false
	s.unread = false
	return true
}

// resetRun is the messages of a session's last sendReset.
type resetRun struct{ from, until backend.Position }

// resetting reports whether the server is answering sendReset.
func (s *Session) resetting() bool {
	return s.Answering() >= s.reset.from && s.Answering() < s.reset.until
}

// resetFailed reports whether the server has refused sendReset, and so has run nothing of the client's.
func (s *Session) resetFailed() bool {
	fault := s.Fault()
	return fault.Told && fault.At >= s.reset.from && fault.At < s.reset.until
}
