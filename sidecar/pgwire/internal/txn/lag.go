package txn

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// This file routes statements while the sidecar's schema lags: some acknowledged DDL does not make the sidecars reload
// the schema at once (schemas.Source.Defer).

// correctForLag reports whether the route of st can be used, although schema, the sidecar's copy of the system
// catalogs, may lack acknowledged DDL. It stores that missing DDL in r.lag. If the missing DDL concerns the names in
// st, and st may need more than the home shard, the result is false: the schema must be reloaded first. Otherwise the
// route is widened to what st may do if those names were unknown. If st is a TRUNCATE, or DDL that needs no schema yet,
// its route stays. reloaded is true if the caller has already reloaded the schema, and the result is then always true.
func (r *Router) correctForLag(t *topology.Topology, schema *bind.Schema, st *plan.Statement, reloaded bool) bool {
	lag := r.c.m.Schemas.Lag(schema)
	path := r.c.dialect.SearchPath
	r.lag = lag
	if lag == nil {
		return true
	}
	if names := st.Names(); !lag.Concerns(&names) {
		return true
	}
	// TRUNCATE is routed by its tables' placement alone.
	if st.Kind == plan.DDL && st.Effects.Has(bind.Writes) {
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

// isNewTable reports whether name, which the sidecar's copy of the system catalogs lacks, is that of a relation which
// the transaction itself or recent DDL is known to have created. Such a relation needs no reload of that copy: it is on
// the home shard, and its use changes no setting.
func (r *Router) isNewTable(name string) bool {
	return r.lag.HasCreated(name) || r.c.tx.ddl.HasCreated(name)
}

// lacksOnlyNewTables reports whether the statement routed last runs as it is on the home shard, and has unknown names
// that are all of newly created tables. It can then run without a reload of the schema.
func (r *Router) lacksOnlyNewTables() bool {
	unexplained := func(name string) bool { return !r.isNewTable(name) }
	return r.route.PlainlyHome() && len(r.route.Missing) > 0 && !slices.ContainsFunc(r.route.Missing, unexplained)
}
