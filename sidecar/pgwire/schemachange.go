package pgwire

import (
	"context"
	"crypto/rand"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/shard/origin"
)

// schemaChange follows what a transaction's DDL does to routing. By their polls alone, the sidecars' schemas would lack
// that DDL until some time after its commit: they would split statements by the old columns, and let them run under a
// policy that reads rows of other shards.
type schemaChange struct {
	possible bool   // the transaction has run DDL that may change how statements are routed
	fence    string // the ID of the one that it has set; empty: none
	// own has the schemas that its sessions have shown since its last DDL, by shard. Nil stands for one without policies.
	own map[string]*bind.Schema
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

// addPolicies gives a statement that is about to run in be the policies as the transaction has them. It notes DDL.
func (c *schemaChange) addPolicies(w *worker, be *backend, st *statement, p placement) (placement, error) {
	if effects := st.plan.Effects; effects.Has(bind.Alters) {
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(bind.Opaque) || !effects.Has(bind.Writes|bind.SessionState) {
			defer func() { c.possible, c.own = true, nil }()
		}
	}
	if !c.possible || !w.c.tx.open() || st.plan.Kind == plan.DDL || p.shard == "" {
		return p, nil
	}
	t := w.e.deps.Topology.Current()
	if t.HomeOwnsAll() {
		return p, nil
	}
	schema, err := c.schemaOf(w, be)
	if schema != nil {
		p.policies = nil
		p = p.withPolicies(t, st.plan.Policies(schema, w.c.dialect.session.SearchPath))
	}
	return p, err
}

// forget follows a rollback to a savepoint, which may have brought a policy back.
func (c *schemaChange) forget() { c.own = nil }

func (c *schemaChange) schemaOf(w *worker, be *backend) (schema *bind.Schema, err error) {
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
		c.own = map[string]*bind.Schema{}
	}
	c.own[be.shard] = schema
	return schema, nil
}

// beforeCommit sets a fence if the transaction has added a bind.Policy.
func (c *schemaChange) beforeCommit(w *worker) error {
	tx := w.c.tx
	if !c.possible || w.e.deps.Topology.Current().HomeOwnsAll() {
		return nil
	}
	own, err := c.schemaOf(w, tx.backend)
	if own == nil {
		return err
	}
	if words := own.GainedPolicies(tx.schema); len(words) > 0 {
		c.fence = rand.Text()
		m := fenceMessage{ID: c.fence, Words: words}
		w.offload(func(ctx context.Context) { w.e.fences.broadcast(ctx, m) })
	}
	return nil
}

// afterEnd follows the transaction's end and a reload of the schema. It warns the client of each new bind.Policy,
// and returns when the other sidecars have the new schema too, and have lifted the fence.
func (c *schemaChange) afterEnd(w *worker) {
	t := w.e.deps.Topology.Current()
	before, after := w.c.tx.schema, w.e.schemas.Current(t)
	changed := c.possible && after != before && len(t.Shards) > 1
	if changed && before != nil && after != nil {
		for _, p := range after.Policies() {
			if !slices.Contains(before.Policies(), p) {
				warning := refuse("01000", bind.PolicyCure, "statements may be refused, because %s", p)
				w.out.held = appendReport(w.out.held, "WARNING", warning) // the CommandComplete stays pending
			}
		}
	}
	if m := (fenceMessage{ID: c.fence}); changed || c.fence != "" {
		w.offload(func(ctx context.Context) { w.e.fences.broadcast(ctx, m) })
	}
}
