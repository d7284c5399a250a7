package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file lets a migration use the tables that it shards (ddl/newtables.go).

// shardNewTables also gives those tables the trigger that keeps their values unique on all shards.
func (tx *Transaction) shardNewTables() error {
	if !tx.ddl.Possible() || tx.current == nil {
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

// routeNewTables follows the routing of a statement by the committed schema. Once the transaction has sharded a table,
// it routes the statement again, by the transaction's own schema. It returns the schema of the route.
func (r *Router) routeNewTables(committed *bind.Schema, st *exec.Statement, params *bind.Params) (*bind.Schema, error) {
	tx := r.c.tx
	mayUseTable := r.route.Target != plan.Anywhere || r.route.Unknown
	if !tx.ddl.Possible() || !mayUseTable || !tx.open() || tx.Usable() != nil {
		return committed, nil
	}
	if !st.Is(plan.DDL) { // further DDL may yet decide the shard key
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
