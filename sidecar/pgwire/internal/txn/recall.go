package txn

import (
	"cmp"
	"maps"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
)

// This file answers the statements that set or show a session's settings from their remembered outcomes, without a
// session. Only the client's recorded settings change, and its next session is given them as usual.

// maxOutcomeKey is the largest size, in bytes, of the settings and the statement together for which an outcome is
// remembered.
const maxOutcomeKey = 4 << 10

// MayRecall reports whether Recall may answer the client's next SET or SHOW from cached answers. That requires that the
// client holds no session, and that its transaction has no effects yet, has not failed and names no shard or key. The
// client's recorded settings are then all that a session would have.
func (c *Client) MayRecall() bool {
	if len(c.held) > 0 {
		return false
	}
	tx := c.tx
	if tx == nil {
		return true
	}
	choosesShard := tx.override.Shard != "" || tx.override.Key != nil
	return tx.effects == 0 && !tx.wrapped && tx.Usable() == nil && !choosesShard
}

// Recall answers SET, RESET and SHOW statements from a server's cached answers, and applies them to the client's
// recorded settings. It asks a pooled session only for answers that are not cached. shown has the values of each
// statement's result row. It is nil, and nothing is changed, if the statements must run in the transaction's own
// session. params are the parameters of their Bind, if they have one.
//
// Call it only if MayRecall is true. Each statement must only set or show settings of the session (its Plan.Session is
// not nil), and have a text that means the same under any settings. Unless the statements are SHOW, they must end their
// batch.
func (c *Client) Recall(params *bind.Params, statements ...*exec.Statement) (shown [][]string, err error) {
	now := c.settings
	alone := len(statements) == 1 && !c.InBlock()
	for _, st := range statements {
		step, certain := c.stepOf(st, params)
		if !certain || !step.isPredictable(now, alone) || c.InBlock() && !c.tx.mayRecallInBlock(step, now) {
			return nil, nil
		}
		known, err := c.outcomeOfStep(step, now)
		if known == nil {
			return nil, err
		}
		now = cmp.Or(known.after, now)
		shown = append(shown, known.shown)
	}
	if now == c.settings {
		return shown, nil
	}
	if c.InBlock() {
		// A server must change a reported parameter, since after an error it reports the old value at once.
		if !maps.Equal(now.reported, c.settings.reported) {
			return nil, nil
		}
		c.tx.settings.beforeRecall = cmp.Or(c.tx.settings.beforeRecall, c.settings)
	}
	c.adoptRecalled(now)
	return shown, nil
}

// adoptRecalled makes s the client's recorded settings, when a SET is answered from a server's cached answer or such a
// SET is rolled back. It sends nothing, since the client's next session is given the settings anyway.
func (c *Client) adoptRecalled(s *settings) {
	c.settings = s
	c.dialect = s.dialect
	c.ParametersChanged = true
}

// mayRecallInBlock reports whether step, a SET or SHOW, may be answered from the cache inside this transaction block,
// as if the step had preceded BEGIN. before has the settings ahead of the step. The block's session then gets the new
// settings before BEGIN, and undoRecalled takes them back after a rollback.
func (tx *Transaction) mayRecallInBlock(step settingStep, before *settings) bool {
	if step.shows {
		return true
	}
	// If BEGIN is the only step, no rollback to a savepoint can undo this one.
	onlyBegun := len(tx.replayed.steps) == 1
	// Above READ COMMITTED, set_config would take the snapshot.
	if !onlyBegun || tx.aboveReadCommitted() {
		return false
	}
	for _, name := range step.names(before) {
		_, exists := before.values[name]
		// A new custom setting still exists after a rollback, with an empty value.
		outlastsRollback := isCustom(name) && !exists
		readAtBegin := changesModes(name) || name == timeoutNames[idleInTransaction]
		if outlastsRollback || readAtBegin {
			return false
		}
	}
	return true
}

// undoRecalled restores the settings that the client had before a SET in a transaction block was answered from the
// cache, if the block has ended without a commit.
func (tx *Transaction) undoRecalled() {
	if before := tx.settings.beforeRecall; before != nil {
		tx.c.adoptRecalled(before)
	}
}

// outcomeOfStep returns a server's answer to step, a SET, RESET or SHOW, under the settings before. It uses a cached
// answer, or else waits for a pooled session, tries the step there, and caches the result if other clients may use it.
// It returns nil if the client must get the answer from its own session, as for an error.
func (c *Client) outcomeOfStep(step settingStep, before *settings) (*outcome, error) {
	shard := c.loginShard()
	key := outcomeKey{user: c.User, shard: shard, before: before.sql, statement: step.key()}
	if known, due := c.m.outcomeOf(key, shard); !due {
		return known, nil
	}
	s, err := c.acquireWith(shard, before, acquireOptions{shared: true})
	if err != nil {
		return nil, err
	}
	defer c.Release(s)
	s.quiet = true
	defer func() { s.quiet = false }()
	learnt, general := step.try(s, before)
	if learnt == nil {
		return nil, c.task.Interrupted()
	}
	if general && len(key.before)+len(key.statement) <= maxOutcomeKey {
		c.m.outcomes.put(key, learnt)
	}
	return learnt, nil
}
