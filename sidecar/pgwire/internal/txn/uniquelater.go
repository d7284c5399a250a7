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

// setConstraintsTag is the command tag of SET CONSTRAINTS.
const setConstraintsTag = "SET CONSTRAINTS"

// ControlChecked runs a statement that is no query, such as BEGIN, COMMIT, SET or DDL, by Control. It also checks
// unique values across shards: the pending ones before DDL, those of new indexes after DDL, and those that become due
// after SET CONSTRAINTS.
func (c *Client) ControlChecked(st *exec.Statement) error {
	tx := c.Transaction()
	defines := st.Is(plan.DDL)
	if !st.Is(plan.Commit) {
		tx.endPlainWrite()
	}
	// The pending checks precede DDL. It may move the kept rows, which the shards know by their physical places.
	if defines && tx.Usable() == nil {
		if err := tx.checkKept(true); err != nil {
			return err
		}
		if err := tx.ids.checkNow(tx); err != nil { // DDL may also rename the table that has the new ids.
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

// checkUniqueAtCommit runs the checks of unique values across shards that are still open: those of deferred constraints
// and of new indexes. It also has all sidecars block the writes of the tables with new indexes (announceIndexes). Call
// it before the commit.
func (tx *Transaction) checkUniqueAtCommit() error {
	// If a statement has left its check to the commit, there are other sessions only because its code has run DDL in
	// them. Such a commit does not look for unique values, so the check runs here.
	if len(tx.others) > 0 {
		if err := tx.c.batch.watch.checkLeftRows(); err != nil {
			return err
		}
	}
	if err := tx.checkKept(true); err != nil || !tx.ddl.MayReroute() {
		return err
	}
	return tx.announceIndexes()
}

// checkKept checks against the other shards the rows that earlier statements have written under deferrable unique
// constraints, and that their shards have recorded for that purpose. If final is true, it checks all constraints.
// Otherwise it checks only those that are now immediate, and the shards keep their records for a later check.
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
				tx.replayed.replay(s)
				w.arm(s)
			}
		}
		switch err := w.checkRows(); {
		case err != nil:
			if err := w.prepareRetry(err, &moves, new(0)); err != nil {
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

// constraintModes returns what each SET CONSTRAINTS of the transaction has said, in order. It leaves out those that a
// rollback to a savepoint has undone.
func (tx *Transaction) constraintModes() (modes []unique.Mode) {
	type savepoint struct {
		name  string
		modes int // the number of modes that were set before the savepoint
	}
	var open []savepoint
	for _, step := range tx.replayed.steps {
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
			modes = modes[:open[at].modes]
			open = open[:at+1]
		}
	}
	return modes
}

// modeOf parses the text of a SET CONSTRAINTS, which must be valid.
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
