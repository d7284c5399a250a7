package txn

import (
	"cmp"
	"maps"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
)

// This file answers the statements that set or show a session's settings from their remembered outcomes. The client
// just has other settings afterwards, which its next session is given like any others.

// maxOutcomeKey bounds the bytes of the settings and the statement whose outcome is remembered.
const maxOutcomeKey = 4 << 10

// MayRecall reports whether the client's settings are all that its next statement would find in a session.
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

// Recall makes statements take effect, and returns the values of the result of each. It asks a session for the outcomes
// that are not known. It returns nil, and changes nothing, if a server has to run the statements.
//
// It requires MayRecall. Each statement must have a plan.Statement.Session, and a text that means the same under any
// settings. Unless they are SHOW, they must end their batch.
func (c *Client) Recall(params *bind.Params, statements ...*exec.Statement) (shown [][]string, err error) {
	now := c.settings
	alone := len(statements) == 1 && !c.InBlock()
	for _, st := range statements {
		step, certain := c.stepOf(st, params)
		if !certain || !step.isPredictable(now, alone) || c.InBlock() && !c.tx.admits(step, now) {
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
		if !maps.Equal(now.reported, c.settings.reported) { // after an error, a server reports the old value at once
			return nil, nil
		}
		c.tx.settings.beforeRecall = cmp.Or(c.tx.settings.beforeRecall, c.settings)
	}
	c.adoptRecalled(now)
	return shown, nil
}

func (c *Client) adoptRecalled(s *settings) {
	c.settings = s
	c.dialect = s.dialect
	c.ParametersChanged = true
}

// admits reports whether a step of a transaction block may count as if it had preceded the block, until that rolls
// back. Then its session gets the new settings before BEGIN.
func (tx *Transaction) admits(step settingStep, before *settings) bool {
	if step.shows {
		return true
	}
	onlyBegun := len(tx.prelude.steps) == 1    // so no rollback to a savepoint can undo the step
	if !onlyBegun || tx.aboveReadCommitted() { // there set_config would take the snapshot
		return false
	}
	for _, name := range step.names(before) {
		_, exists := before.values[name]
		outlastsRollback := isCustom(name) && !exists // with an empty value
		readAtBegin := changesModes(name) || name == timeoutNames[idleInTransaction]
		if outlastsRollback || readAtBegin {
			return false
		}
	}
	return true
}

// undoRecalled takes back what Recall has set in a block that has ended without a commit.
func (tx *Transaction) undoRecalled() {
	if before := tx.settings.beforeRecall; before != nil {
		tx.c.adoptRecalled(before)
	}
}

// outcomeOfStep returns what a step comes to under some settings, or nil if the client must hear that from a server.
func (c *Client) outcomeOfStep(step settingStep, before *settings) (*outcome, error) {
	shard := c.loginShard()
	key := outcomeKey{user: c.User, shard: shard, before: before.sql, statement: step.key()}
	if known, due := c.m.outcomeOf(key, shard); !due {
		return known, nil
	}
	s, err := c.acquireWith(shard, before, request{shared: true})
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
