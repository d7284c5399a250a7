package txn

import (
	"regexp"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/wire"
)

// A procedure or a DO block can commit only outside a transaction block, and the sidecar opens one around every write.
// On one shard it leaves that out for code that commits. Those commits are then like direct writes, except that the
// client's reply waits for their invalidation. The sidecar cannot ask them for DDL, so it assumes some.

var (
	commitsStatement = wire.Own(pgcatalog.CommitsSQL)
	mayLeadToCommit  = regexp.MustCompile(`(?i)commit|rollback|\bcall\b`)
)

// allowCommits precedes a statement that is all of its batch. If its code commits, it gives the route the effects of
// that.
func (r *Router) allowCommits(s *Session, st *exec.Statement) error {
	tx := r.c.tx
	alone := tx.Inert() && !r.c.batch.Block && len(tx.m.topology().Shards) == 1
	if !alone || !r.mayCommit(st) {
		return nil
	}
	answer := s.Ask(commitsStatement, st.SQL)
	if err := s.Await(); err != nil || !wire.IsTrue(answer.Rows[0][0]) {
		return err
	}
	r.route.Effects |= bind.NoTransaction | bind.Alters
	tx.ddl.NoteOwnCommits()
	tx.ownCommits = true
	if mayNotify := wire.IsTrue(answer.Rows[0][1]); mayNotify {
		tx.ddl.SuspendResults(tx.ddlEnv())
	}
	return nil
}

// mayCommit spares most statements the round trip of asking the server.
func (r *Router) mayCommit(st *exec.Statement) bool {
	if st.Plan.IsBlock() {
		return mayLeadToCommit.Match(st.SQL)
	}
	return len(r.route.Missing) > 0 || r.c.tx.schema.MayCommit()
}

// BeforeStatement follows all that the sidecar sends ahead of a client's Query or Bind. For code that commits it ends
// their implicit transaction, since from version 18 on a server takes a pipeline for a transaction block.
func (s *Session) BeforeStatement() error {
	tx := s.client.tx
	if !tx.ownCommits {
		return nil
	}
	if err := tx.ddl.WatchMigration(tx.ddlEnv(), s.Shard()); err != nil {
		return err
	}
	if err := s.Settle(); err != nil {
		return err
	}
	tx.c.batch.Unmark()
	return nil
}
