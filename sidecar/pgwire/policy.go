package pgwire

import (
	"encoding/binary"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/topology"
)

var firstApplyingStatement = ownStatement(bind.FirstApplyingSQL)

// withPolicies adds to a placement those of the statement's policies that would miss rows there. An override is no
// exception: a client must not be able to choose the shard on which a policy hides nothing.
func (p placement) withPolicies(t *topology.Topology, policies []bind.Policy) placement {
	onHome := p.shard == t.Home() && (p.method == plan.NoMethod || p.method == plan.Reference)
	switch {
	case len(policies) == 0, p.shard == "": // no row has the key, or the cursor's statement was checked
	case !onHome:
		p.policies = policies
	default:
		p.policies = slices.DeleteFunc(slices.Clone(policies), bind.Policy.RightOnHome)
		if len(p.policies) > 0 && t.HomeOwnsAll() {
			p.policies, p.check = nil, checkAll
		}
	}
	return p
}

// refusePolicies returns 0A000 if one of the policies applies to the role that the session has at this point.
func (w *worker) refusePolicies(be *backend, policies []bind.Policy) error {
	if len(policies) == 0 {
		return nil
	}
	be.rows = nil
	be.run(firstApplyingStatement, appendArguments(nil, bind.EncodePolicies(policies)), collect)
	if err := w.await(be); err != nil || len(be.rows) == 0 {
		return err
	}
	first := policies[binary.BigEndian.Uint32(be.takeLastRow()[0])]
	return refuse(stateNotSupported, bind.PolicyCure, "the statement needs several shards: %s", first)
}

// nonLocalPolicies describes the policies for which statements are refused, or will be when rows have moved.
func (e *engine) nonLocalPolicies(t *topology.Topology) (all []sqlstats.Policy) {
	if schema := e.schemas.Current(t); schema != nil && len(t.Shards) > 1 {
		for _, p := range schema.Policies() {
			all = append(all, sqlstats.Policy{Name: p.Schema + "." + p.Table + "/" + p.Name, Fault: p.String()})
		}
	}
	return all
}
