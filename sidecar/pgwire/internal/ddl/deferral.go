package ddl

import (
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// maxDeferred is the most statements and names together that a transaction's deferred DDL may have, so that the names
// fit into a message between sidecars. Compared with that much DDL, one reading of the system catalogs costs little.
const maxDeferred = 2000

// deferral finds out whether a transaction's DDL leaves the sidecars' schemas usable (bind.Schema.Outdates). Such DDL
// causes no reading of the system catalogs, either for a review or after its commit, so its cost does not grow with the
// database.
type deferral struct {
	// refused is true once some DDL of the transaction requires the sidecars to reload their schemas at its commit. The
	// other fields are then zero.
	refused bool
	// statements lists the transaction's DDL so far, so that it can be evaluated again under a newer schema.
	statements []definedUnder

	// schema is the committed schema under which the statements were evaluated, or nil before the first evaluation.
	schema *bind.Schema
	// outdated lists the names about which the statements make the committed schema wrong. The sidecars are sent it
	// after the commit.
	outdated bind.Outdated
	// lag holds the names of the tables that the transaction's DDL has changed, and of the views, functions and other
	// objects that use them, directly or not. The committed schema may be wrong about all of these.
	lag bind.Lag
}

// definedUnder is a DDL statement with the search path under which it ran.
type definedUnder struct {
	// Definition is what the text of the DDL statement shows of the objects that it creates, changes or uses.
	*bind.Definition
	// path is the search path that resolves the statement's names.
	path []string
}

// refuse records that the transaction's DDL requires validation and a reload of the sidecars' schemas, as when too
// little is known of it.
func (d *deferral) refuse() { *d = deferral{refused: true} }

// note adds st, which may change definitions, to the DDL after which the sidecars may keep their schemas, or sets
// d.refused if st does not qualify. If st stores a call of a user's function, note also makes the sidecar read the
// system catalogs from then on. Call it before st runs.
func (d *deferral) note(env Env, st *plan.Statement) {
	if st.Definition != nil && st.Definition.CallsUsers() {
		env.Schemas.Want() // The function may change a setting, and then the other sidecars must learn of the DDL.
	}
	if st.Definition == nil || !d.holds(env) {
		d.refuse()
		return
	}
	next := definedUnder{st.Definition, env.SearchPath}
	d.statements = append(d.statements, next)
	d.evaluate(env, next)
}

// holds reports whether all DDL so far may be deferred, which means that the sidecars keep their schemas and only note
// the outdated names. It evaluates the statements again if the sidecar's schema has been replaced, since another
// migration may have changed a function that the DDL uses. If they no longer qualify, or the sidecar has no schema, it
// sets d.refused, and so reports false for the rest of the transaction.
func (d *deferral) holds(env Env) bool {
	if d.refused {
		return false
	}
	schema := env.Schemas.Current(env.Topology.Current())
	if schema == nil {
		d.refuse()
	} else if schema != d.schema {
		*d = deferral{statements: d.statements, schema: schema}
		for _, st := range d.statements {
			d.evaluate(env, st)
		}
	}
	return !d.refused
}

// evaluate adds the names that st outdates to d.outdated and d.lag. It sets d.refused, so that the schemas are
// reloaded, if st needs a new schema at once, may change a table's entry in the topology, or exceeds maxDeferred.
func (d *deferral) evaluate(env Env, st definedUnder) {
	if d.refused {
		return
	}
	t := env.Topology.Current()
	o, ok := d.schema.Outdates(st.Definition, st.path, len(t.Shards) > 1, &d.lag, env.Schemas.Lag(d.schema))
	tooMuch := len(d.statements)+len(d.outdated.Names)+len(o.Names) > maxDeferred
	if !ok || tooMuch || d.schema.Sharded() && mayChangeRecord(t, st.Definition, o.Names) {
		d.refuse()
		return
	}
	d.lag.Add(d.schema, o)
	d.outdated.All = d.outdated.All || o.All
	d.outdated.Names = append(d.outdated.Names, o.Names...)
	d.outdated.Created = append(d.outdated.Created, o.Created...)
}

// mayChangeRecord reports whether the DDL d creates or drops a table that t may have a record of. names are the tables
// that d outdates, without their schemas.
func mayChangeRecord(t *topology.Topology, d *bind.Definition, names []string) bool {
	if !d.Drops && d.Created.Name == "" {
		return false
	}
	return slices.ContainsFunc(t.Tables(), func(record topology.Table) bool {
		_, name, _ := strings.Cut(record.Name, ".")
		return slices.Contains(names, name)
	})
}

// commit tells the sidecars the names of the tables that the committed DDL has changed, so that they need not reload
// their schemas at once. With one shard, routing does not depend on those tables, so it tells only this sidecar. The
// others then notice the DDL when they next poll the system catalogs.
func (d *deferral) commit(env Env) {
	env.Schemas.Defer(d.outdated)
	if len(env.Topology.Current().Shards) > 1 {
		env.broadcast(FenceMessage{Outdated: &d.outdated})
	}
}
