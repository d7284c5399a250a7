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

// This file audits a statement that has failed, for which the server has skipped the audit. Without that:
//
//  1. A function reads a sharded table on the home shard, and does not find a row that s2 has.
//  2. It raises an error, from which the client learns that the row does not exist.
//
// The error takes the mark away, so the sidecar keeps a copy. The shard keeps its counts until the session is idle.

var (
	readMarkStatement    = wire.Own("select pg_catalog.current_setting('ringside.mark')")
	restoreMarkStatement = wire.Own("select pg_catalog.set_config('ringside.mark', $1, true)")
)

// auditedRun is the messages of a statement that follow its mark.
type auditedRun struct {
	audit   *Audit
	session *backend.Backend
	mark    *backend.Answer
	until   backend.Position // 0: more may follow
	err     *pgconn.PgError
}

func (r auditedRun) answered() bool { return r.until != 0 && r.session.Answering() >= r.until }

func (as *Audits) mark(s *backend.Backend, a *Audit) {
	a.mark(s)
	if a.mayMisread {
		as.runs = slices.DeleteFunc(as.runs, auditedRun.answered)
		as.runs = append(as.runs, auditedRun{audit: a, session: s, mark: s.Ask(readMarkStatement)})
	}
}

func (as *Audits) endRun() {
	if last := len(as.runs) - 1; last >= 0 && as.runs[last].until == 0 {
		as.runs[last].until = as.runs[last].session.Next()
	}
}

// NoteError takes each error of the transaction's sessions as it arrives. It is called by the loop.
func (as *Audits) NoteError(s *backend.Backend, pg *pgconn.PgError) {
	const cancelled, raisedByCode = "57014", "P0"
	for _, r := range as.runs {
		if r.session != s || !r.mark.Done || r.answered() {
			continue
		}
		// The counts do not tell the scans of DDL from those of a query, and the error has freed the locks that do.
		mayBeOfDDL := r.audit.showsDDL && !strings.HasPrefix(pg.Code, raisedByCode)
		if !mayBeOfDDL && pg.Code != cancelled && pg.Code != sqlerr.NotSupported {
			r.err = pg
			as.failed = r
		}
		as.runs = nil // the transaction has failed, so the others do not run
		return
	}
}

// Suspects reports whether err is that of a statement which needs JudgeFailed.
func (as *Audits) Suspects(err error) bool {
	r := as.failed
	return r.err != nil && errors.Is(err, r.err) && r.session.Status() == wire.StatusFailed
}

// JudgeFailed returns the refusal that the statement would have got without its error, or else err. The caller has
// rolled the statement back, and has kept its session in a transaction block.
func (as *Audits) JudgeFailed(err error) error {
	r := as.failed
	as.failed = auditedRun{}
	r.session.Post(restoreMarkStatement, wire.BinaryArguments(r.mark.Rows[0][0]))
	r.session.Post(judgeUseStatement, r.audit.arguments(wire.Bool(false)))
	refusal, ok := errors.AsType[*pgconn.PgError](r.session.Settle())
	if !ok || refusal.Code != sqlerr.NotSupported {
		return err
	}
	refusal.Detail = fmt.Sprintf("With the rows of one shard, the code has failed: %s (SQLSTATE %s).", r.err.Message, r.err.Code)
	return refusal
}
