package pgwire

import (
	"cmp"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// This file gives a statement the same outcome whether or not the client prepares it before it has the parameters.

// attachToParse returns a session that can parse a statement whose parameters are not known. The transaction's present
// session may not do: temporary tables and those of CREATE TABLE AS exist on one shard only.
func (w *worker) attachToParse(st *statement) (*backend, error) {
	t, tx := w.e.deps.Topology.Current(), w.transaction()
	own, standing := overrideOf(st.scanned.Hint), w.standingOverride()
	away := standing.key != nil || tx.backend != nil && tx.backend.shard != t.Home()
	switch {
	case tx.portals.unnamed.statement != nil && !tx.pinned: // attach would end the session that has the portal
	case st.plan.Effects.Has(bind.UsesCursor):
	case own.shard != "" && t.ShardIndex(own.shard) >= 0:
		return w.attach(own.shard)
	case away && own.key == nil && standing.shard == "":
		schema := w.e.schemas.Current(t)
		if schema == nil {
			break
		}
		target := st.plan.Target(schema, &w.c.dialect.session)
		if target == plan.Home || target == plan.AllRows && standing.key == nil {
			return w.attach(t.Home())
		}
	}
	return w.attachAnywhere()
}

// invalidOr returns the home shard's error if routing has refused a statement that is invalid anyway, and else err.
// A client that prepares the statement gets that error too, before any routing.
func (w *worker) invalidOr(st *statement, err error) error {
	// An error with a routine is a server's, for an earlier statement of the pipeline.
	if e := forClient(err); e.Code != stateNotSupported || e.Routine != "" || !st.isQuery() {
		return err
	}
	home, failed := w.attach(w.e.deps.Topology.Current().Home())
	if failed != nil {
		return failed
	}
	if _, failed = w.parseOn(home, &statement{sql: st.sql, types: st.types}, discard); failed != nil {
		return failed
	}
	return cmp.Or(w.await(home), err)
}
