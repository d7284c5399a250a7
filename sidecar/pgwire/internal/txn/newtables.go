package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file lets a migration use the tables that it shards (ddl/newtables.go).

// shardNewTables shards the new or empty tables to which the transaction's DDL has given a foreign key to a sharded
// table. It also gives them the trigger that keeps their values unique across shards. Call it before the commit, and
// before a statement that may use such a table.
func (tx *Transaction) shardNewTables() error {
	if !tx.ddl.MayReroute() || tx.current == nil {
		return nil
	}
	sharded, err := tx.ddl.ShardNewTables(tx.ddlEnv())
	if err != nil || !sharded {
		return err
	}
	if n := tx.newIndexes(); n != nil {
		_, err = n.adopt(false)
	}
	return err
}

// routeNewTables routes st again, this time with the transaction's uncommitted DDL, if the transaction has created and
// sharded a table. Call it after st was routed by committed, the sidecar's copy of the committed system catalogs. It
// returns the schema by which st is then routed. Unless st is DDL, it first shards the new tables that are due for that
// (shardNewTables).
func (r *Router) routeNewTables(committed *bind.Schema, st *exec.Statement, params *bind.Params) (*bind.Schema, error) {
	tx := r.c.tx
	mayUseTable := r.route.Target != plan.Anywhere || r.route.Unknown
	if !tx.ddl.MayReroute() || !mayUseTable || !tx.open() || tx.Usable() != nil {
		return committed, nil
	}
	// DDL does not trigger the sharding, since it may yet decide the shard key.
	if !st.Is(plan.DDL) {
		if err := tx.shardNewTables(); err != nil {
			return nil, err
		}
	}
	if !tx.ddl.HasNewTables() {
		return committed, nil
	}
	own, err := tx.ownSchema()
	if err != nil {
		return nil, err
	}
	return own, st.Plan.Route(own, &r.c.dialect.Session, &st.Scanned, params, &r.route)
}
