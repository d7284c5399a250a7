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

// This file follows the settings that a transaction block gives itself by SET LOCAL or set_config. If their values are
// known, its reads can use the cache, and the statements can wait in the prelude until one of them misses.

// unfollowed are the settings that the sidecar must learn from a session, or that do more than shape answers.
var unfollowed = []string{clientEncoding, conformingStrings, sessionAuthorization, "seed"}

func isUnfollowed(s plan.Setting) bool {
	return slices.Contains(unfollowed, s.Name) || slices.Contains(timeoutNames[:], s.Name) ||
		strings.Contains(s.Name, "transaction_") || strings.HasPrefix(s.Name, "ringside.")
}

// LocalsOf returns the settings that an execution of st gives the client's transaction block, or nil if they are not
// certain.
func (c *Client) LocalsOf(st *exec.Statement, params *bind.Params) []plan.Setting {
	if st.Plan.Locals == nil || !c.InBlock() || c.tx.aboveReadCommitted() {
		return nil
	}
	if st.ParsedUnder != "" && st.ParsedUnder != c.settings.literals {
		return nil // a server has read its literals by other rules than the sidecar would
	}
	locals := st.Plan.Locals.Read(&st.Scanned, params, c.allUTF8())
	if slices.ContainsFunc(locals, isUnfollowed) {
		return nil
	}
	return locals
}

// allUTF8 reports whether both the client and the database have that encoding.
func (c *Client) allUTF8() bool {
	return c.dialect.UTF8 && c.settings.reported["server_encoding"] == "UTF8"
}

// Locals returns the known settings of the client's transaction, in their order. They are all that it has, unless there
// is a ResultObstacle.
func (c *Client) Locals() (locals []plan.Setting) {
	if c.tx != nil && c.tx.effects.Has(bind.LocalSettings) {
		for _, step := range c.tx.prelude.steps {
			locals = append(locals, step.locals...)
		}
	}
	return locals
}

// MayHoldBack reports whether the statement that gives these settings can wait until the transaction has a session.
func (c *Client) MayHoldBack(st *exec.Statement, arguments []byte, locals []plan.Setting) bool {
	reported := func(s plan.Setting) bool { return c.startup.reports(s.Name) }
	fits := c.tx.prelude.size+len(st.SQL)+len(arguments) < maxPrelude/2
	namesOwnSchema := bytes.Contains(st.SQL, []byte("ringside")) // see settingsChange
	return len(c.held) == 0 && fits && !namesOwnSchema && !slices.ContainsFunc(locals, reported)
}

// HoldBack puts such a statement into the prelude. The caller knows that a server accepts it, and answers it.
func (c *Client) HoldBack(st *exec.Statement, arguments []byte, locals []plan.Setting) {
	tx := c.tx
	tx.effects |= bind.LocalSettings
	for _, s := range locals {
		tx.settings.noteName(s.Name)
	}
	tx.recordLocals(st, arguments, locals)
}

// holdsPathBack reports whether a known setting in the prelude may change the search path.
func (tx *Transaction) holdsPathBack() bool {
	return slices.ContainsFunc(tx.c.Locals(), func(s plan.Setting) bool { return changesSearchPath(s.Name) })
}

// recordLocals is record for a statement that changes settings. locals is nil if its values are not known.
func (tx *Transaction) recordLocals(st *exec.Statement, arguments []byte, locals []plan.Setting) {
	tx.record(st, arguments)
	tx.noteLocals(locals)
}

// noteLocals follows the record of a step that changes settings.
func (tx *Transaction) noteLocals(locals []plan.Setting) {
	if locals == nil || tx.prelude.overflowed {
		tx.impure = true
		return
	}
	tx.prelude.steps[len(tx.prelude.steps)-1].locals = locals
}

// takeLocals returns b.Locals, which are of one statement only.
func (b *Batch) takeLocals() (locals []plan.Setting) {
	locals = b.Locals
	b.Locals = nil
	return locals
}

// onlyReads reports whether the transaction has done nothing but read tables, under settings that are known.
func (tx *Transaction) onlyReads() bool { return tx.effects&^bind.LocalSettings == 0 && !tx.impure }

var (
	setLocalStatement  = wire.Own("select pg_catalog.set_config($1, $2, true)")
	superuserStatement = wire.Own("select pg_catalog.current_setting('is_superuser')")
)

// askUnder runs a question in a transaction that has these settings. See Client.AskHome.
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
		_ = s.Exec("rollback") // Release closes a session that is not idle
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
