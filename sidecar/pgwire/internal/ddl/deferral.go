package ddl

import (
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// maxDeferred bounds the statements and names of a transaction, so that they fit into a message between sidecars.
// Beside so much DDL, one reading costs little.
const maxDeferred = 2000

// deferral finds out whether a transaction's DDL leaves the sidecars' schemas usable (bind.Schema.Outdates). Such DDL
// has no catalog read, neither for a review nor after its commit, so its cost does not grow with the database.
type deferral struct {
	refused    bool
	statements []definedUnder

	by       *bind.Schema // that has judged the statements
	outdated bind.Outdated
	lag      bind.Lag // of outdated
}

// definedUnder is DDL with its search path.
type definedUnder struct {
	*bind.Definition
	path []string
}

// refuse follows DDL of which too little is known.
func (d *deferral) refuse() { *d = deferral{refused: true} }

// note precedes a statement that may change definitions.
func (d *deferral) note(env Env, st *plan.Statement) {
	if st.Definition != nil && st.Definition.CallsUsers() {
		env.Schemas.Want() // the function may change a setting, and then the other sidecars must hear of the DDL
	}
	if st.Definition == nil || !d.holds(env) {
		d.refuse()
		return
	}
	next := definedUnder{st.Definition, env.SearchPath}
	d.statements = append(d.statements, next)
	d.judge(env, next)
}

// holds reports whether all DDL so far may be deferred. It judges again if the schema has been replaced, since another
// migration may have changed a function that the DDL uses.
func (d *deferral) holds(env Env) bool {
	if d.refused {
		return false
	}
	schema := env.Schemas.Current(env.Topology.Current())
	if schema == nil {
		d.refuse()
	} else if schema != d.by {
		*d = deferral{statements: d.statements, by: schema}
		for _, st := range d.statements {
			d.judge(env, st)
		}
	}
	return !d.refused
}

func (d *deferral) judge(env Env, st definedUnder) {
	if d.refused {
		return
	}
	t := env.Topology.Current()
	o, ok := d.by.Outdates(st.Definition, st.path, len(t.Shards) > 1, &d.lag, env.Schemas.Lag(d.by))
	tooMuch := len(d.statements)+len(d.outdated.Names)+len(o.Names) > maxDeferred
	if !ok || tooMuch || d.by.Sharded() && mayChangeRecord(t, st.Definition, o.Names) {
		d.refuse()
		return
	}
	d.lag.Add(d.by, o)
	d.outdated.All = d.outdated.All || o.All
	d.outdated.Names = append(d.outdated.Names, o.Names...)
	d.outdated.Created = append(d.outdated.Created, o.Created...)
}

// mayChangeRecord reports whether DDL creates or drops a table that the cluster may have a record of.
func mayChangeRecord(t *topology.Topology, d *bind.Definition, names []string) bool {
	if !d.Drops && d.Created.Name == "" {
		return false
	}
	return slices.ContainsFunc(t.Tables(), func(record topology.Table) bool {
		_, name, _ := strings.Cut(record.Name, ".")
		return slices.Contains(names, name)
	})
}

// commit tells the sidecars what the DDL has outdated. With one shard no route depends on that, and the others learn
// of it by their polls.
func (d *deferral) commit(env Env) {
	env.Schemas.Defer(d.outdated)
	if len(env.Topology.Current().Shards) > 1 {
		env.broadcast(FenceMessage{Outdated: &d.outdated})
	}
}
