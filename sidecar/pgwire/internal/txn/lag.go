package txn

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// This file routes statements by a schema that lacks deferred DDL (schemas.Source.Defer).

// heedLag follows the routing of a statement by schema. It reports false if the route may be wrong, so that the schema
// must be loaded first. reloaded says that it was, so that it lacks only DDL which is concurrent with the statement.
func (r *Router) heedLag(t *topology.Topology, schema *bind.Schema, st *plan.Statement, reloaded bool) bool {
	lag := r.c.m.Schemas.Lag(schema)
	path := r.c.dialect.SearchPath
	r.lag = lag
	if lag == nil {
		return true
	}
	if names := st.Names(); !lag.Concerns(&names) {
		return true
	}
	if st.Kind == plan.DDL && st.Effects.Has(bind.Writes) { // TRUNCATE is routed by its tables' placement alone
		return true
	}
	if st.Kind == plan.DDL && st.Definition != nil {
		_, deferrable := schema.Outdates(st.Definition, path, len(t.Shards) > 1, lag)
		return deferrable || reloaded || !needsSchema(t)
	}
	if needsSchema(t) && !r.route.PlainlyHome() {
		return reloaded
	}
	st.Doubt(path, &r.route)
	return true
}

// isNewTable reports whether a name that the schema lacks is of a relation that deferred DDL has created. No reading of
// the catalogs is needed for it: it is on the home shard, and its use changes no setting.
func (r *Router) isNewTable(name string) bool {
	return r.lag.HasCreated(name) || r.c.tx.ddl.HasCreated(name)
}

// lacksOnlyNewTables reports whether isNewTable explains why the last located statement has unknown names.
func (r *Router) lacksOnlyNewTables() bool {
	unexplained := func(name string) bool { return !r.isNewTable(name) }
	return r.route.PlainlyHome() && len(r.route.Missing) > 0 && !slices.ContainsFunc(r.route.Missing, unexplained)
}
