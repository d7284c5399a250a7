package pgwire

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
)

// This file answers a Parse without a session, if the statement's execution may need none either. A session that runs
// the statement later compares its own description, so no client reads rows by a wrong one.

// parseAnywhere answers the Parse of st without a session if its parameter types and columns are already known, and
// otherwise leaves it to parseInSession, which sends a query to a session. name is the client's name for st. It returns
// the statement to keep under that name, which may be a copy of st.
func (w *worker) parseAnywhere(name []byte, st *exec.Statement) (*exec.Statement, error) {
	description, keeps, err := w.knownDescription(name, st)
	if err != nil {
		return nil, err
	}
	if description == nil && !keeps {
		return st, w.parseInSession(name, st)
	}
	if !st.Named {
		// The statement must be a new one, since a session may have the old one as it was described at another time.
		st = new(*st)
		w.record.last().statement = st
	}
	if keeps {
		return st, w.parseAndKeep(name, st)
	}
	return st, w.answerParse(name, st, description)
}

// knownDescription returns the ParameterDescription and RowDescription of st, if they are known without a session, and
// otherwise nil. name is the client's name for st. keeps is true if the result cache lacks them and expects the caller
// to supply them. The caller must then call parseAndKeep, which gets them from a session and stores them.
func (w *worker) knownDescription(name []byte, st *exec.Statement) (description []byte, keeps bool, err error) {
	if !st.Is(plan.Query) || !w.c.KnowsLiteralRules() {
		return nil, false, nil
	}
	if setter := (localSetter{w}); setter.applies(st) {
		description, err = setter.describe(st)
		return description, false, err
	}
	if !w.results.applies(st) {
		return nil, false, nil
	}
	if !st.Named {
		if bound, err := w.in.peekBind(name, &w.binding); bound || err != nil {
			// The Bind takes the statement to a session anyway, where comparing the descriptions would cost a round
			// trip.
			return nil, false, err
		}
	}
	description, keeps, err = w.results.read.Describe(w.c.Client, st, &w.Out)
	return bytes.Clone(description), keeps, err
}

// answerParse gives the client ParseComplete without a session, and notes description, the statement's
// ParameterDescription and RowDescription, in st, so that a session which runs st later can compare its own. It waits
// for the client's next message, and if that is a Describe of the statement name, consumes and answers that too.
func (w *worker) answerParse(name []byte, st *exec.Statement, description []byte) error {
	next, err := w.in.peek(0)
	if err != nil {
		return err
	}
	if st.Named {
		w.c.Identify(st)
	}
	// An unnamed SHOW or set_config needs no comparison, since no DDL changes its columns.
	if st.Named || settingFormOf(st) == nil {
		st.Adopt(description)
		st.Recalled = w.e.runner.Now()
	}
	w.Out.WriteEmpty(wire.ParseComplete)
	if describesStatement(next, name) {
		w.in.read += len(next)
		params := description[:wire.Size(description)]
		w.Out.Write(params)
		w.Out.Write(description[len(params):])
	}
	return nil
}

// describesStatement reports whether m is a Describe of the prepared statement name.
func describesStatement(m wire.Message, name []byte) bool {
	if m.Kind() != wire.Describe {
		return false
	}
	of, described, err := decodeTarget(m)
	return err == nil && of == wire.OfStatement && bytes.Equal(described, name)
}

// parseAndKeep has a session parse and describe st, which the client calls name, and waits for that. It offers the
// parameter types and columns to the result cache, so that a later Parse may need no session.
func (w *worker) parseAndKeep(name []byte, st *exec.Statement) error {
	var description []byte
	w.MissedCache = true
	err := w.parseInSession(name, st)
	w.MissedCache = false
	if err == nil {
		description, err = descriptionIn(w.c.Session(), st)
	}
	w.results.read.KeepDescription(&w.Out, description)
	if err == nil {
		st.Adopt(description)
	}
	return err
}

// descriptionIn returns the ParameterDescription and RowDescription that the session s gives for st. It waits for the
// server.
func descriptionIn(s *txn.Session, st *exec.Statement) ([]byte, error) {
	name, err := s.NameOfClients(&st.Statement)
	if err != nil {
		return nil, err
	}
	return s.Description(name)
}

// justRecalled is the time after a Parse that the cache has answered, within which changed columns show that the cache
// was out of date.
const justRecalled = time.Second

// checkRecalled examines err, with which st has failed to start. If err shows that the cache has just answered the
// Parse of st with outdated columns, DDL has bypassed the sidecars. The worker then invalidates all cached results,
// parameter types and columns, so that the client's next attempt succeeds.
func (w *worker) checkRecalled(st *exec.Statement, err error) {
	pg, refused := errors.AsType[*pgconn.PgError](err)
	if refused && pg.Routine == sqlerr.Revalidation && w.e.runner.Now().Sub(st.Recalled) < justRecalled {
		// If this call fails, the next poll of the system catalogs invalidates them.
		w.c.Task().Offload(func(ctx context.Context) { _ = w.e.results.EndCatalog(ctx) })
	}
}
