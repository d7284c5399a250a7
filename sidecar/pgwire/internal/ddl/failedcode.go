package ddl

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file audits a statement that has failed, since the server skips the audit after an error. Otherwise:
//
//  1. A function reads a sharded table on the home shard, and does not find a row that s2 has.
//  2. It raises an error, from which the client learns that the row does not exist.
//
// The error takes the mark away, so the sidecar keeps a copy. The shard keeps its counts until the session is idle.

var (
	// readMarkStatement returns the session's mark, so that the sidecar can keep a copy.
	readMarkStatement = wire.Own("select pg_catalog.current_setting('ringside.mark')")
	// restoreMarkStatement gives the session the mark $1 again, after a rollback has removed it.
	restoreMarkStatement = wire.Own("select pg_catalog.set_config('ringside.mark', $1, true)")
)

// auditedRun is one execution of an audited statement: the messages that follow its mark in a session.
type auditedRun struct {
	// audit is the check of which tables the statement's functions have used.
	audit *Audit
	// session is the session in which the statement runs.
	session *backend.Backend
	// mark receives a copy of the counts of table scans and changed rows that the session has saved before the
	// statement. An error discards the session's own copy, so AuditFailed needs this one to tell which tables were
	// used.
	mark *backend.Answer
	// until is the position, in the sequence of messages sent to session, that follows the last message of this
	// execution of the statement. It is 0 while more messages may follow.
	until backend.Position
	// err is the server's error for the execution, if the absence of other shards' rows may have caused it. Otherwise it
	// is nil.
	err *pgconn.PgError
}

// answered reports whether the execution has ended, and the session has answered all its messages.
func (r auditedRun) answered() bool { return r.until != 0 && r.session.Answering() >= r.until }

// mark has the session s save its counts of table scans and changed rows before the statement that a checks, to show
// later which tables that statement has used. If the statement may fail for the lack of other shards' rows, mark also
// asks for a copy of the counts, and adds the execution to as.runs.
func (as *Audits) mark(s *backend.Backend, a *Audit) {
	a.mark(s)
	if a.mayMisread {
		as.runs = slices.DeleteFunc(as.runs, auditedRun.answered)
		as.runs = append(as.runs, auditedRun{audit: a, session: s, mark: s.Ask(readMarkStatement)})
	}
}

// endRun records that all messages of the latest execution of a statement in as.runs have been sent, so that NoteError
// does not attribute the errors of later messages to that statement.
func (as *Audits) endRun() {
	if last := len(as.runs) - 1; last >= 0 && as.runs[last].until == 0 {
		as.runs[last].until = as.runs[last].session.Next()
	}
}

// NoteError remembers the execution of a statement to which the error pg belongs, if the lack of other shards' rows may
// have caused it. The event loop calls it for each error of the transaction's sessions, as the error arrives.
func (as *Audits) NoteError(s *backend.Backend, pg *pgconn.PgError) {
	const cancelled, raisedByCode = "57014", "P0"
	for _, r := range as.runs {
		if r.session != s || !r.mark.Done || r.answered() {
			continue
		}
		// The counters cannot tell the scans of DDL from those of a query. The locks could, but the error has freed
		// them.
		mayBeOfDDL := r.audit.showsDDL && !strings.HasPrefix(pg.Code, raisedByCode)
		if !mayBeOfDDL && pg.Code != cancelled && pg.Code != sqlerr.NotSupported {
			r.err = pg
			as.lastFailed = r
		}
		as.runs = nil // The transaction has failed, so the other executions do not run.
		return
	}
}

// Suspects reports whether err comes from a statement that may have failed because a function that it ran saw only one
// shard's rows. The caller must then call AuditFailed.
func (as *Audits) Suspects(err error) bool {
	r := as.lastFailed
	return r.err != nil && errors.Is(err, r.err) && r.session.Status() == wire.StatusFailed
}

// AuditFailed asks the shard which tables a statement has used before it failed with err. It returns a refusal if the
// statement's functions have used a table whose rows that shard does not have in full, and otherwise err. The caller
// must have rolled the statement back, and kept its session in a transaction block.
func (as *Audits) AuditFailed(err error) error {
	r := as.lastFailed
	as.lastFailed = auditedRun{}
	r.session.Post(restoreMarkStatement, wire.BinaryArguments(r.mark.Rows[0][0]))
	r.session.Post(judgeUseStatement, r.audit.arguments(wire.Bool(false)))
	refusal, ok := errors.AsType[*pgconn.PgError](r.session.Settle())
	if !ok || refusal.Code != sqlerr.NotSupported {
		return err
	}
	refusal.Detail = fmt.Sprintf("With the rows of one shard, the code has failed: %s (SQLSTATE %s).", r.err.Message, r.err.Code)
	return refusal
}
