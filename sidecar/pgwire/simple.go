package pgwire

import (
	"errors"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sqlroute"
)

// query serves a Query. Its statements run one at a time, since each may go to another shard or end the transaction.
func (w *worker) query(m message) error {
	if err := w.drain(); err != nil {
		return err // so the Query is skipped
	}
	w.batch.synced = true
	body := m.body()
	sql := body.text()
	if !body.whole() {
		return errMalformed
	}
	w.c.statements.set("", nil)
	for rest := sql; ; {
		before := sql[:len(sql)-len(rest)]
		var err error
		if rest, err = w.plan(rest, &w.current); err != nil {
			return err
		}
		w.batch.block = w.batch.block || len(rest) > 0
		if err = w.runSimple(&w.current); err == nil && w.batch.block {
			err = w.drain()
		}
		if err != nil || len(rest) == 0 {
			return positionAfter(before, err)
		}
	}
}

func (w *worker) runSimple(st *statement) error {
	if !st.isQuery() {
		if st.plan != nil && st.plan.Kind == sqlroute.ExplainRoute {
			return w.explain(st, nil)
		}
		return w.control(st)
	}
	be, p, err := w.choose(st, &noParams)
	if err != nil {
		return err
	}
	if err := w.admit(be, st, p, noArguments); err != nil {
		return err
	}
	sendQuery(be, st.sql, relay)
	return w.afterStatement(be, st)
}

// positionAfter makes the position in a statement's error count from the beginning of the Query.
func positionAfter(before []byte, err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Position > 0 {
		pg.Position += int32(utf8.RuneCount(before))
	}
	return err
}

// functionCall stands for any FunctionCall message, by which libpq reads and writes large objects.
var functionCall = &statement{plan: &sqlroute.Statement{Kind: sqlroute.Query, Effects: sqlroute.Writes | sqlroute.Opaque}}

func (w *worker) callFunction(m message) error {
	if err := w.drain(); err != nil {
		return err
	}
	w.batch.synced = true
	tx := w.transaction()
	if err := tx.usable(); err != nil {
		return err
	}
	w.route = sqlroute.Route{Target: sqlroute.Home}
	p, err := place(w.e.deps.Topology.Current(), &w.route, override{}, w.standingOverride())
	if err != nil {
		return err
	}
	if tx.pinned && tx.backend != nil && tx.backend.shard != p.shard {
		return tx.refuseSecondShard(p)
	}
	be, err := w.attach(p.shard)
	if err != nil {
		return err
	}
	if err := w.admit(be, functionCall, placement{}, nil); err != nil {
		return err
	}
	be.forward(m)
	return nil
}
