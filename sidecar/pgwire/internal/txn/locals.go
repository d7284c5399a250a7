package txn

import (
	"bytes"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file tracks the settings that a transaction block gives itself by SET LOCAL or set_config. If their values are
// known, the block's reads can use the cache of results. The statements that make the settings then wait among the
// replayed statements until a read misses the cache and needs a session.

// untrackedSettings are settings whose local values the sidecar does not track: it must learn them from a session, or
// they do more than shape answers.
var untrackedSettings = []string{clientEncoding, conformingStrings, sessionAuthorization, "seed"}

// isUntracked reports whether a server must run the statement that makes s: one of untrackedSettings, a timeout, a
// transaction mode, or a setting of ringside's own.
func isUntracked(s plan.Setting) bool {
	return slices.Contains(untrackedSettings, s.Name) || slices.Contains(timeoutNames[:], s.Name) ||
		strings.Contains(s.Name, "transaction_") || strings.HasPrefix(s.Name, "ringside.")
}

// LocalsOf returns the transaction-local settings, as of SET LOCAL, that an execution of st with params makes in the
// client's transaction block. It returns nil if st makes none, if the sidecar cannot be certain of them, or if a server
// must make one of them (isUntracked). It also returns nil outside a block, and above READ COMMITTED.
func (c *Client) LocalsOf(st *exec.Statement, params *bind.Params) []plan.Setting {
	if st.Plan.Locals == nil || !c.InBlock() || c.tx.aboveReadCommitted() {
		return nil
	}
	if st.ParsedUnder != "" && st.ParsedUnder != c.settings.literals {
		// A server has read the statement's literals under other settings than the sidecar would.
		return nil
	}
	locals := st.Plan.Locals.Read(&st.Scanned, params, c.allUTF8())
	if slices.ContainsFunc(locals, isUntracked) {
		return nil
	}
	return locals
}

// allUTF8 reports whether both the client's and the database's encoding are UTF-8.
func (c *Client) allUTF8() bool {
	return c.dialect.UTF8 && c.settings.reported["server_encoding"] == "UTF8"
}

// Locals returns the settings that the client's transaction is known to have made by SET LOCAL or set_config, in the
// order in which they were made. The list is complete whenever the transaction may use cached results.
func (c *Client) Locals() (locals []plan.Setting) {
	if c.tx != nil && c.tx.effects.Has(bind.LocalSettings) {
		for _, step := range c.tx.replayed.steps {
			locals = append(locals, step.locals...)
		}
	}
	return locals
}

// MayHoldBack reports whether st, which makes the local settings locals, can be deferred until the transaction takes a
// session. That requires that the client holds none. arguments are the encoded parameters of the statement's Bind.
func (c *Client) MayHoldBack(st *exec.Statement, arguments []byte, locals []plan.Setting) bool {
	reported := func(s plan.Setting) bool { return c.startup.reports(s.Name) }
	fits := c.tx.replayed.size+len(st.SQL)+len(arguments) < maxReplayedBytes/2
	// The statement may put the schema ringside into the search path, which the router must know at once.
	namesOwnSchema := bytes.Contains(st.SQL, []byte("ringside"))
	return len(c.held) == 0 && fits && !namesOwnSchema && !slices.ContainsFunc(locals, reported)
}

// HoldBack defers st, which makes the local settings locals: st runs only once the transaction takes a session.
// arguments are the encoded parameters of the statement's Bind, with which it will run. HoldBack requires MayHoldBack.
// The caller knows that a server would accept st, and answers the client.
func (c *Client) HoldBack(st *exec.Statement, arguments []byte, locals []plan.Setting) {
	tx := c.tx
	tx.effects |= bind.LocalSettings
	for _, s := range locals {
		tx.settings.noteName(s.Name)
	}
	tx.recordLocals(st, arguments, locals)
}

// holdsPathBack reports whether one of the transaction's known local settings, which may still be deferred, can change
// the search path.
func (tx *Transaction) holdsPathBack() bool {
	return slices.ContainsFunc(tx.c.Locals(), func(s plan.Setting) bool { return changesSearchPath(s.Name) })
}

// recordLocals adds st, which changes settings, to the statements that each session of the transaction must replay.
// arguments are the encoded parameters of its Bind. locals are the settings that it makes, or nil if their values are
// not known, in which case the transaction stops using cached results.
func (tx *Transaction) recordLocals(st *exec.Statement, arguments []byte, locals []plan.Setting) {
	tx.record(st, arguments)
	tx.noteLocals(locals)
}

// noteLocals attaches locals, the transaction-local settings that it makes, to the statement that has just been
// recorded for replay. If locals is nil, or the statement did not fit, the transaction's settings are unknown, and it
// stops using cached results.
func (tx *Transaction) noteLocals(locals []plan.Setting) {
	if locals == nil || tx.replayed.overflowed {
		tx.impure = true
		return
	}
	tx.replayed.steps[len(tx.replayed.steps)-1].locals = locals
}

// takeLocals returns b.Locals, the transaction-local settings that the next statement makes, and clears the field,
// since it describes only one statement.
func (b *Batch) takeLocals() (locals []plan.Setting) {
	locals = b.Locals
	b.Locals = nil
	return locals
}

// onlyReads reports whether the transaction has done nothing but read tables and give local settings known values.
func (tx *Transaction) onlyReads() bool { return tx.effects&^bind.LocalSettings == 0 && !tx.impure }

var (
	// setLocalStatement sets the setting $1 to $2 for the transaction, and returns the value as the server shows it.
	setLocalStatement = wire.Own("select pg_catalog.set_config($1, $2, true)")
	// superuserStatement returns whether the current role is a superuser.
	superuserStatement = wire.Own("select pg_catalog.current_setting('is_superuser')")
)

// askUnder returns the single value of the query question, which it runs under the settings locals in a transaction
// that it then rolls back. shown has what set_config has returned for each of locals, or "" for one that SET LOCAL
// makes. It is nil if locals change is_superuser, which a server would report to the client.
func (s *Session) askUnder(locals []plan.Setting, question *wire.Statement) (value []byte, shown []string, err error) {
	s.Post(beginStatement, wire.NoArguments)
	calls := make([]*backend.Answer, len(locals))
	for i, local := range locals {
		if local.Set != "" {
			s.Post(&wire.Statement{SQL: []byte(local.Set)}, wire.NoArguments)
		} else {
			calls[i] = s.Ask(setLocalStatement, []byte(local.Name), []byte(local.Value))
		}
	}
	answer := s.Ask(question)
	superuser := s.Ask(superuserStatement)
	s.Post(rollbackStatement, wire.NoArguments)
	if err := s.Settle(); err != nil {
		defer s.client.task.Restore(s.client.task.Shield())
		// If the rollback fails, the session is not idle, and Release closes it.
		_ = s.Exec("rollback")
		return nil, nil, err
	}
	if string(superuser.Rows[0][0]) != s.Parameter("is_superuser") {
		return answer.Rows[0][0], nil, nil
	}
	shown = make([]string, len(locals))
	for i, call := range calls {
		if call != nil {
			shown[i] = string(call.Rows[0][0])
		}
	}
	return answer.Rows[0][0], shown, nil
}
