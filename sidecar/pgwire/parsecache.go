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

// parseAnywhere serves a Parse, and returns the statement that the client has from now on.
func (w *worker) parseAnywhere(name []byte, st *exec.Statement) (*exec.Statement, error) {
	description, keeps, err := w.recall(name, st)
	if err != nil {
		return nil, err
	}
	if description == nil && !keeps {
		return st, w.parseInSession(name, st)
	}
	if !st.Named {
		st = new(*st) // a session may have the old one, as it was described at another time
		w.record.last().statement = st
	}
	if keeps {
		return st, w.parseAndKeep(name, st)
	}
	return st, w.answerParse(name, st, description)
}

// recall returns the description of a statement, if that needs no session. keeps is as for results.Read.Describe.
func (w *worker) recall(name []byte, st *exec.Statement) (description []byte, keeps bool, err error) {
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
			return nil, false, err // the comparison would cost it a round trip
		}
	}
	description, keeps, err = w.results.read.Describe(w.c.Client, st, &w.Out)
	return bytes.Clone(description), keeps, err
}

// answerParse also answers a Describe of the statement that follows.
func (w *worker) answerParse(name []byte, st *exec.Statement, description []byte) error {
	next, err := w.in.peek(0)
	if err != nil {
		return err
	}
	if st.Named {
		w.c.Identify(st)
	}
	if st.Named || settingFormOf(st) == nil { // no DDL changes the columns of set_config or SHOW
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

func describesStatement(m wire.Message, name []byte) bool {
	if m.Kind() != wire.Describe {
		return false
	}
	of, described, err := reference(m)
	return err == nil && of == wire.OfStatement && bytes.Equal(described, name)
}

// parseAndKeep is parseInSession that gives the cache the server's description.
func (w *worker) parseAndKeep(name []byte, st *exec.Statement) error {
	var description []byte
	w.Missed = true
	err := w.parseInSession(name, st)
	w.Missed = false
	if err == nil {
		description, err = descriptionIn(w.c.Session(), st)
	}
	w.results.read.KeepDescription(&w.Out, description)
	if err == nil {
		st.Adopt(description)
	}
	return err
}

func descriptionIn(s *txn.Session, st *exec.Statement) ([]byte, error) {
	name, err := s.NameOfClients(&st.Statement)
	if err != nil {
		return nil, err
	}
	return s.Description(name)
}

// justRecalled is how long after its Parse a statement's changed columns show that the cache was behind.
const justRecalled = time.Second

// checkRecalled takes an error of a statement's start. If the cache has just described the statement wrongly, DDL has
// bypassed the sidecars. The worker then ends all descriptions, so that the client's next attempt succeeds.
func (w *worker) checkRecalled(st *exec.Statement, err error) {
	pg, refused := errors.AsType[*pgconn.PgError](err)
	if refused && pg.Routine == sqlerr.Revalidation && w.e.runner.Now().Sub(st.Recalled) < justRecalled {
		w.c.Task().Offload(func(ctx context.Context) { _ = w.e.results.EndCatalog(ctx) }) // a poll will, otherwise
	}
}
