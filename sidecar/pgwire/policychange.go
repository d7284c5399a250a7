package pgwire

import (
	"context"
	"slices"

	"ringside/internal/sqlroute"
	"ringside/shard/origin"
)

// policyChange follows what a transaction's DDL does to row security. The sidecars' schemas lack that DDL until some
// time after its commit, and would let statements run under a policy that reads rows of other shards.
type policyChange struct {
	possible bool // the transaction has run DDL that may change a policy, or what one reads
	// own has the schemas that its sessions have shown since its last DDL, by shard. Nil stands for one without policies.
	own map[string]*sqlroute.Schema
}

var (
	anyPolicyStatement = ownStatement("select from pg_catalog.pg_policy limit 1")
	// readCatalogStatements end with the description's row, and leave the session's settings as they were.
	readCatalogStatements = []*statement{
		ownStatement("savepoint ringside_catalog"),
		ownStatement(`select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
			pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('statement_timeout', '0', true)`),
		ownStatement(origin.ClientCatalogSQL),
		ownStatement("rollback to ringside_catalog"),
		ownStatement("release ringside_catalog"),
	}
)

// apply returns the placement of a statement that is about to run in be, with the policies as the transaction has them.
func (c *policyChange) apply(w *worker, be *backend, st *statement, p placement) (placement, error) {
	if effects := st.plan.Effects; effects.Has(sqlroute.Alters) {
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(sqlroute.Opaque) || !effects.Has(sqlroute.Writes|sqlroute.SessionState) {
			defer func() { c.possible, c.own = true, nil }()
		}
	}
	if !c.possible || !w.c.tx.open() || st.plan.Kind == sqlroute.DDL || p.shard == "" {
		return p, nil
	}
	t := w.e.deps.Topology.Current()
	if t.HomeOwnsAll() {
		return p, nil
	}
	schema, err := c.schemaOf(w, be)
	if schema != nil {
		p.policies = nil
		p = p.withPolicies(t, schema.PoliciesFor(st.plan, w.c.dialect.session.SearchPath))
	}
	return p, err
}

// forget follows a rollback to a savepoint, which may have brought a policy back.
func (c *policyChange) forget() { c.own = nil }

func (c *policyChange) schemaOf(w *worker, be *backend) (schema *sqlroute.Schema, err error) {
	schema, known := c.own[be.shard]
	if known {
		return schema, nil
	}
	be.rows = nil
	be.run(anyPolicyStatement, noArguments, collect)
	if err := w.await(be); err != nil {
		return nil, err
	}
	if len(be.rows) > 0 {
		for _, st := range readCatalogStatements {
			be.run(st, noArguments, collect)
		}
		if err := w.await(be); err != nil {
			return nil, err
		}
		t, encoded := w.e.deps.Topology.Current(), be.takeLastRow()[0]
		if w.offload(func(context.Context) { schema, err = w.e.schemas.Uncommitted(t, encoded) }); err != nil {
			return nil, err
		}
	}
	if c.own == nil {
		c.own = map[string]*sqlroute.Schema{}
	}
	c.own[be.shard] = schema
	return schema, nil
}

// announcePolicies follows a transaction's end and a reload of the schema. It warns the client of each new policy for
// which statements are refused. If these policies have changed, it returns when the other sidecars know that.
func announcePolicies(w *worker) {
	deps := &w.e.deps
	t := deps.Topology.Current()
	before, after := w.c.tx.schema, w.e.schemas.Current(t)
	if before == nil || after == nil || len(t.Shards) == 1 {
		return
	}
	changed := len(after.Policies()) != len(before.Policies())
	for _, p := range after.Policies() {
		if !slices.Contains(before.Policies(), p) {
			changed = true
			warning := refuse("01000", sqlroute.PolicyCure, "statements may be refused, because %s", p)
			w.out.held = appendReport(w.out.held, "WARNING", warning) // the CommandComplete stays pending
		}
	}
	if changed && deps.ExpireSchemas != nil {
		w.offload(deps.ExpireSchemas)
	}
}
