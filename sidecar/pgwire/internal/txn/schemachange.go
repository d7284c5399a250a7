package txn

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// schemaChange follows what a transaction's DDL does to routing. By their polls alone, the sidecars' schemas would lack
// that DDL until some time after its commit: they would split statements by the old columns, and let them run under a
// policy that reads rows of other shards.
type schemaChange struct {
	ran          bool // the transaction has run DDL that the router has seen
	namedSharded bool // which has named a sharded table, so names that the schema lacks may lead to it

	possible bool         // the transaction has run DDL that may change how statements are routed
	fence    string       // the ID of the one that it has set; empty: none
	lift     func()       // takes away its poison of the catalogs' token; nil: it has put none
	own      *bind.Schema // as the home shard's session has shown it since the last DDL; nil: it has not been asked

	everywhere bool // some of its DDL was meant for all shards, and not for one that the client has named
	hidden     bool // some of it was inside code
	catches    bool // which may handle a unique violation
	review     review
	types      newTypes
}

var catalogStatement = wire.Own(pgcatalog.ClientSQL)

// follow gives a statement that is about to run the policies and the code as the transaction has them. It notes DDL.
func (c *schemaChange) follow(
	tx *Transaction, st *exec.Statement, p exec.Placement, route *plan.Route,
) (exec.Placement, error) {
	if effects := st.Plan.Effects; effects.Has(bind.Alters) {
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(bind.Opaque) || !effects.Has(bind.Writes|bind.SessionState) {
			defer func() { c.possible, c.own = true, nil }()
		}
	}
	t := tx.m.topology()
	if !c.possible || !tx.open() || st.Plan.Kind == plan.DDL || p.Shard == "" || len(t.Shards) == 1 ||
		t.HomeOwnsAll() && !route.Effects.Has(bind.Opaque) {
		return p, nil
	}
	schema, err := c.schemaOf(tx)
	if err == nil && c.everywhere {
		err = c.types.share(tx, schema, p)
	}
	if err != nil {
		return p, err
	}
	p.Policies = nil
	return p.WithPolicies(t, st.Plan.Amend(schema, tx.c.dialect.SearchPath, &st.Scanned, route)), nil
}

// judgeUnknown refuses the route of a statement with names that the committed schema lacks, since the transaction's DDL
// may have led them to a sharded table. A new home table passes, so that a migration can fill it.
func (c *schemaChange) judgeUnknown(
	tx *Transaction, committed *bind.Schema, st *exec.Statement, route *plan.Route,
) error {
	if c.possible && tx.open() && tx.Usable() == nil && !tx.m.topology().HomeOwnsAll() {
		own, err := c.schemaOf(tx)
		if err != nil || st.Plan.UnknownsAreNewTables(committed, own, tx.c.dialect.SearchPath) {
			return err
		}
	}
	route.Target, route.Method = plan.AllRows, plan.NoMethod
	route.Reason, route.Hint = "it names what this transaction has created", "Commit first."
	return nil
}

// noteHidden follows DDL that code has run.
func (c *schemaChange) noteHidden() {
	c.ran, c.possible, c.everywhere, c.hidden, c.own = true, true, true, true, nil
}

// forget follows a rollback to a savepoint, which may have brought a policy back.
func (c *schemaChange) forget() { c.own = nil }

// schemaOf returns the schema as the transaction has made it.
func (c *schemaChange) schemaOf(tx *Transaction) (*bind.Schema, error) {
	if c.own != nil {
		return c.own, nil
	}
	t := tx.m.topology()
	home, err := tx.include(t.Home())
	if err != nil {
		return nil, err
	}
	values, err := describeIn([]*Session{home}, catalogStatement, shardKeysStatement)
	if err == nil {
		tx.c.task.Offload(func(context.Context) { c.own, err = tx.m.Schemas.Uncommitted(t, values[0][0], values[0][1]) })
	}
	return c.own, err
}

// beforeCommit reviews the transaction's DDL, and sets a fence if that changes how statements are routed.
func (c *schemaChange) beforeCommit(tx *Transaction) error {
	if t := tx.m.topology(); !c.possible || t.HomeOwnsAll() || onShard(tx.sessions(), t.Home()) == nil {
		return nil
	}
	own, err := c.schemaOf(tx)
	if err == nil && c.everywhere && tx.m.deps.ReadCatalogs != nil {
		err = c.review.judge(tx, own)
	}
	if err != nil {
		return err
	}
	if words := own.Rerouted(tx.schema); len(words) > 0 {
		tx.setFence(words, false)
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
		c.followTables(tx)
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

// followTables has the cluster's records follow the tables that the DDL has dropped or renamed. It precedes publish, so
// that the fence keeps statements off these names until all sidecars route them by the new records.
func (c *schemaChange) followTables(tx *Transaction) {
	t := tx.m.topology()
	oids := vacated(t, tx.schema, tx.m.Schemas.Current(t))
	if len(oids) == 0 || tx.m.deps.FollowTables == nil {
		return
	}
	var err error
	tx.c.task.Offload(func(ctx context.Context) { err = tx.m.deps.FollowTables(ctx, oids) })
	_ = tx.c.reloadSchema() // for the new records; a later statement tries again
	if err == nil {
		return
	}
	names := slices.Sorted(maps.Keys(oids))
	tx.m.deps.Log.Warn("the records of tables have not followed a migration", "tables", names, "error", err)
	if tx.c.batch != nil {
		tx.warn("`ringside table list` shows what is left to do.", "the cluster has not followed the change of %s: %v",
			strings.Join(names, ", "), err)
	}
}

// vacated returns the recorded names whose tables have gone from them, or have become partitions, with the OIDs of
// those tables. A schema may be nil.
func vacated(t *topology.Topology, before, after *bind.Schema) map[string]uint32 {
	if before == nil || after == nil || before == after {
		return nil
	}
	oids := map[string]uint32{}
	for _, record := range t.Tables() {
		schema, name, _ := strings.Cut(record.Name, ".")
		was, _ := before.Lookup(nil, schema, name)
		is, _ := after.Lookup(nil, schema, name)
		if !record.Gone && was.OID != 0 && (is.OID != was.OID || len(is.Parents) > len(was.Parents)) {
			oids[record.Name] = was.OID
		}
	}
	return oids
}

// publish follows a reload of the schema. It warns the client of each new bind.Policy, and returns when the other
// sidecars have the new schema too, and have lifted the fence.
func (c *schemaChange) publish(tx *Transaction) {
	t := tx.m.topology()
	before, after := tx.schema, tx.m.Schemas.Current(t)
	concernsOthers := len(t.Shards) > 1 || (after != nil && after.AllSettingChanges().Any())
	changed := c.possible && after != before && concernsOthers
	if changed && len(t.Shards) > 1 && before != nil && after != nil {
		for _, p := range after.Policies() {
			if !slices.Contains(before.Policies(), p) {
				tx.warn(bind.PolicyCure, "statements may be refused, because %s", p)
			}
		}
	}
	if m := (fenceMessage{ID: c.fence}); changed || c.fence != "" {
		tx.c.task.Offload(func(ctx context.Context) { tx.m.Fences.broadcast(ctx, m) })
	}
}

// Ran reports whether the transaction has run DDL that the router has seen.
func (c *schemaChange) Ran() bool { return c.ran }

// Possible reports whether the transaction has run DDL that may change how statements are routed.
func (c *schemaChange) Possible() bool { return c.possible }

// NamedSharded reports whether the DDL has named a sharded table, to which names that the schema lacks may lead.
func (c *schemaChange) NamedSharded() bool { return c.namedSharded }

// Own returns the schema as the transaction has made it, or nil if that has not been read since the last DDL.
func (c *schemaChange) Own() *bind.Schema { return c.own }

func (tx *Transaction) ownSchema() (*bind.Schema, error) { return tx.ddl.schemaOf(tx) }

func (tx *Transaction) judgeUnknown(committed *bind.Schema, st *exec.Statement, route *plan.Route) error {
	return tx.ddl.judgeUnknown(tx, committed, st, route)
}

// passFences records a statement that is being routed, and returns a conflict if a fence stops it.
func (tx *Transaction) passFences(st *plan.Statement) error {
	if !tx.m.Fences.route(&tx.routed, st) {
		return errFenced(tx.m.topology().Home())
	}
	return nil
}
