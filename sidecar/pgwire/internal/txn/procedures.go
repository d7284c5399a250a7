package txn

import (
	"regexp"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/wire"
)

// A procedure or a DO block can commit only outside a transaction block, and the sidecar opens one around every write.
// On a cluster with one shard, the sidecar leaves that block out for code that commits. Those commits are then like
// writes that bypass ringside, except that the client's reply waits for their invalidation. The sidecar cannot ask
// whether they have run DDL, so it assumes that they have.

var (
	// commitsStatement returns whether the statement $1 may reach code that commits, and whether it may also notify.
	commitsStatement = wire.Own(pgcatalog.CommitsSQL)
	// mayLeadToCommit matches the words without which a DO block cannot commit.
	mayLeadToCommit = regexp.MustCompile(`(?i)commit|rollback|\bcall\b`)
)

// allowCommits lets st, a CALL or DO that is its whole batch, run without a transaction block if its code may commit,
// which it asks the server of s. It then records that st may commit DDL or send notifications, since the sidecar cannot
// inspect those commits. It does nothing on a cluster with several shards, or inside a transaction.
func (r *Router) allowCommits(s *Session, st *exec.Statement) error {
	tx := r.c.tx
	alone := tx.Inert() && !r.c.batch.MultiStatement && len(tx.m.topology().Shards) == 1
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

// mayCommit reports whether the CALL or DO st could commit, as far as its text and the sidecar's copy of the system
// catalogs tell. A false result saves the round trip of asking the server.
func (r *Router) mayCommit(st *exec.Statement) bool {
	if st.Plan.IsBlock() {
		return mayLeadToCommit.Match(st.SQL)
	}
	return len(r.route.Missing) > 0 || r.c.tx.schema.MayCommit()
}

// BeforeStatement prepares the session for a client's CALL or DO whose code may commit, and does nothing for any other
// statement. It ends the implicit transaction of the statements that the sidecar has sent ahead, since PostgreSQL 18
// and later would take that for a transaction block, in which code cannot commit. It also reads the definitions of the
// cached tables, which the code may change, and rules out a retry. Call it just before sending a Query or Bind.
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
	tx.c.batch.ForbidRetry()
	return nil
}
