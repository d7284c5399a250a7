package txn

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// schemaChange follows what a transaction's DDL does to routing. By their polls alone, the sidecars' schemas would lack
// that DDL until some time after its commit: they would split statements by the old columns, and let them run under a
// policy that reads rows of other shards.
type schemaChange struct {
	ran          bool // the transaction has run DDL that the router has seen
	namedSharded bool // which has named a sharded table, so names that the schema lacks may lead to it

	possible bool   // the transaction has run DDL that may change how statements are routed
	fence    string // the ID of the one that it has set; empty: none
	lift     func() // takes away its poison of the catalogs' token; nil: it has put none
	// own has the schemas that its sessions have shown since its last DDL, by shard. Nil stands for one without policies.
	own map[string]*bind.Schema
}

var (
	anyPolicyStatement = wire.Own("select from pg_catalog.pg_policy limit 1")
	// readCatalogStatements end with the description's row, and leave the session's settings as they were.
	readCatalogStatements = []*wire.Statement{
		wire.Own("savepoint ringside_catalog"),
		wire.Own(`select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
			pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('statement_timeout', '0', true)`),
		wire.Own(pgcatalog.ClientSQL),
		wire.Own("rollback to ringside_catalog"),
		wire.Own("release ringside_catalog"),
	}
)

// addPolicies gives a statement that is about to run in be the policies as the transaction has them. It notes DDL.
func (c *schemaChange) addPolicies(
	tx *Transaction, s *Session, st *exec.Statement, p exec.Placement,
) (exec.Placement, error) {
	if effects := st.Plan.Effects; effects.Has(bind.Alters) {
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(bind.Opaque) || !effects.Has(bind.Writes|bind.SessionState) {
			defer func() { c.possible, c.own = true, nil }()
		}
	}
	if !c.possible || !tx.open() || st.Plan.Kind == plan.DDL || p.Shard == "" {
		return p, nil
	}
	t := tx.m.topology()
	if t.HomeOwnsAll() {
		return p, nil
	}
	schema, err := c.schemaOf(tx, s)
	if schema != nil {
		p.Policies = nil
		p = p.WithPolicies(t, st.Plan.Policies(schema, tx.c.dialect.SearchPath))
	}
	return p, err
}

// forget follows a rollback to a savepoint, which may have brought a policy back.
func (c *schemaChange) forget() { c.own = nil }

func (c *schemaChange) schemaOf(tx *Transaction, s *Session) (schema *bind.Schema, err error) {
	schema, known := c.own[s.Shard()]
	if known {
		return schema, nil
	}
	s.TakeRows()
	s.Run(anyPolicyStatement, wire.NoArguments, backend.Collect)
	if err := s.Await(); err != nil {
		return nil, err
	}
	if len(s.TakeRows()) > 0 {
		for _, st := range readCatalogStatements {
			s.Run(st, wire.NoArguments, backend.Collect)
		}
		if err := s.Await(); err != nil {
			return nil, err
		}
		t, encoded := tx.m.topology(), s.TakeLastRow()[0]
		if tx.c.task.Offload(func(context.Context) { schema, err = tx.m.Schemas.Uncommitted(t, encoded) }); err != nil {
			return nil, err
		}
	}
	if c.own == nil {
		c.own = map[string]*bind.Schema{}
	}
	c.own[s.Shard()] = schema
	return schema, nil
}

// beforeCommit sets a fence if the transaction has added a bind.Policy.
func (c *schemaChange) beforeCommit(tx *Transaction) error {
	if !c.possible || tx.m.topology().HomeOwnsAll() {
		return nil
	}
	own, err := c.schemaOf(tx, tx.current)
	if own == nil {
		return err
	}
	if words := own.GainedPolicies(tx.schema); len(words) > 0 {
		c.fence = rand.Text()
		m := fenceMessage{ID: c.fence, Words: words}
		tx.c.task.Offload(func(ctx context.Context) { tx.m.Fences.broadcast(ctx, m) })
	}
	return nil
}

// afterEnd returns when the transaction's DDL is in force: in the schemas of all sidecars, and in the cache. The error
// wraps shard.ErrOutcomeUnknown.
func (c *schemaChange) afterEnd(tx *Transaction) (err error) {
	if c.possible {
		err = tx.endCatalog()
	}
	if (c.ran || c.possible) && (needsSchema(tx.m.topology()) || tx.m.Schemas.Wanted()) {
		_ = tx.c.reloadSchema() // a later statement that finds a name unknown tries again
		c.publish(tx)
	}
	if tx.migration != nil {
		err = cmp.Or(tx.finishMigration(), err)
	}
	if c.ran || tx.effects.Has(bind.Alters) {
		tx.m.deps.Altered() // it may have revoked a right
	}
	return err
}

// publish follows a reload of the schema. It warns the client of each new bind.Policy, and returns when the other
// sidecars have the new schema too, and have lifted the fence.
func (c *schemaChange) publish(tx *Transaction) {
	t := tx.m.topology()
	before, after := tx.schema, tx.m.Schemas.Current(t)
	changed := c.possible && after != before && len(t.Shards) > 1
	if changed && before != nil && after != nil {
		for _, p := range after.Policies() {
			if !slices.Contains(before.Policies(), p) {
				warning := sqlerr.Refuse("01000", bind.PolicyCure, "statements may be refused, because %s", p)
				tx.c.batch.Out.WriteReport("WARNING", warning)
			}
		}
	}
	if m := (fenceMessage{ID: c.fence}); changed || c.fence != "" {
		tx.c.task.Offload(func(ctx context.Context) { tx.m.Fences.broadcast(ctx, m) })
	}
}
