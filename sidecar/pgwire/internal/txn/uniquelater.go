package txn

import (
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/unique"
)

// This file checks deferrable constraints across shards: when SET CONSTRAINTS makes them due, and before the commit.

const setConstraintsTag = "SET CONSTRAINTS"

// ControlChecked is Control with the checks that a statement makes due.
func (c *Client) ControlChecked(st *exec.Statement) error {
	tx := c.Transaction()
	defines := st.Is(plan.DDL)
	if !st.Is(plan.Commit) {
		tx.endPlainWrite()
	}
	if defines && tx.Usable() == nil { // it may move the rows, which the shards know by their places
		if err := tx.checkKept(true); err != nil {
			return err
		}
		if err := tx.ids.checkNow(tx); err != nil { // and it may rename their table
			return err
		}
	}
	switch err := c.Control(st); {
	case err != nil:
		return err
	case defines:
		return tx.checkDefinedIndexes(st)
	case st.Plan.Tag == setConstraintsTag:
		return tx.checkKept(false)
	}
	return nil
}

// checkUniqueAtCommit precedes the commit.
func (tx *Transaction) checkUniqueAtCommit() error {
	if len(tx.others) > 0 { // code has run DDL on them, so that the commit does not look for unique values
		if err := tx.c.batch.watch.checkLeftRows(); err != nil {
			return err
		}
	}
	if err := tx.checkKept(true); err != nil || !tx.ddl.Possible() {
		return err
	}
	return tx.announceIndexes()
}

// checkKept checks the rows that earlier statements have kept. Unless the check is final, the shards keep them still.
func (tx *Transaction) checkKept(final bool) error {
	keeps := func(s *Session) bool { return s.keepsRows }
	if tx.current == nil || !keeps(tx.current) && !slices.ContainsFunc(tx.others, keeps) {
		return nil
	}
	w := &UniqueWatch{uniqueNeed: uniqueNeed{tx: tx}, caller: uniqueCaller{tx: tx, began: tx.m.now()}}
	defer func() { tx.c.batch.watch = nil }()
	var moves sqlerr.Retry
	for {
		if w.begin(final); w.scope == nil {
			return nil
		}
		for _, s := range tx.sessions() {
			if keeps(s) {
				tx.prelude.replay(s)
				w.arm(s)
			}
		}
		switch err := w.checkRows(); {
		case err != nil:
			if err := w.prepareRepeat(err, &moves, new(0)); err != nil {
				return err
			}
		case final:
			w.keep(false)
			return nil
		default:
			return w.undo()
		}
	}
}

// constraintModes returns what the SET CONSTRAINTS of the transaction have said, but for those that were rolled back.
func (tx *Transaction) constraintModes() (modes []unique.Mode) {
	type savepoint struct {
		name  string
		modes int // before it
	}
	var open []savepoint
	for _, step := range tx.prelude.steps {
		st := step.plan
		at := len(open) - 1
		for st != nil && at >= 0 && open[at].name != st.Name {
			at--
		}
		switch {
		case st == nil:
		case st.Tag == setConstraintsTag:
			modes = append(modes, modeOf(step.statement.SQL))
		case st.Kind == plan.Savepoint:
			open = append(open, savepoint{st.Name, len(modes)})
		case st.Kind == plan.Release && at >= 0:
			open = open[:at]
		case st.Kind == plan.RollbackTo && at >= 0:
			open, modes = open[:at+1], modes[:open[at].modes]
		}
	}
	return modes
}

// modeOf reads a valid SET CONSTRAINTS.
func modeOf(sql []byte) (m unique.Mode) {
	var tokens []syntax.Token
	lexer := syntax.NewLexer(sql, false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if !t.Is(";") {
			tokens = append(tokens, t)
		}
	}
	last := len(tokens) - 1
	m.Deferred = tokens[last].Is("deferred")
	for i := 2; i < last && !tokens[2].Is("all"); i++ {
		if i+1 == last || tokens[i+1].Is(",") {
			m.Names = append(m.Names, tokens[i].Name())
		}
	}
	return m
}
