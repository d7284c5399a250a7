package txn

import (
	"errors"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/replicas"
	"ringside/sidecar/topology"
)

// This file describes a client's SELECT to package replicas, which runs it on a replica.

// ReplicaQuery routes a cacheable SELECT, and returns all that a replica needs to run it for this client: the shard,
// the settings and the checks that the replica has the rows. The client must be allowed to use the result cache.
//
// ReplicaQuery does not wait, and leaves the transaction as it is, but may overwrite the result of Route. The error is
// a *replicas.Refusal, which says why a primary must run the statement.
func (r *Router) ReplicaQuery(st *exec.Statement, params *bind.Params) (*replicas.Query, error) {
	c := r.c
	t := c.m.topology()
	switch {
	case st.ParsedUnder != "" && (!c.KnowsLiteralRules() || st.ParsedUnder != c.settings.literals):
		return nil, ineligible("its literals were read under other settings")
	case c.tx != nil && c.tx.settings.pathStale && !t.HomeOwnsAll():
		return nil, ineligible("its transaction has changed the role or the search path, and several shards have rows")
	}
	p, placed := r.placeAtOnce(t, st, params)
	switch {
	case !placed:
		return nil, ineligible("the schema is being read, or the statement cannot be routed")
	case p.Shard == "" || p.Method != plan.NoMethod || len(p.Policies) > 0:
		return nil, ineligible("it needs several shards")
	}
	c.m.noteRun(st)
	statement := &st.Statement
	if !st.Named {
		// A session recognizes its unnamed statement by address. With a copy, no session takes the statement for one
		// that it has parsed under other settings.
		statement = new(*statement)
	}
	return &replicas.Query{
		Task: &c.task, Memory: &c.Memory, Shard: p.Shard, User: c.User, Translates: (*borrower)(c).Translates(p.Shard),
		Settings: c.settingSteps(), Ownership: ownershipSteps(p, t.Epoch), Statement: statement,
	}, nil
}

// placeAtOnce returns the shard that a statement needs under topology t, and the check that this shard owns its rows.
// It neither waits nor uses the client's transaction. It reports false if the statement cannot be routed, or only after
// waiting for the system catalogs or a migration.
func (r *Router) placeAtOnce(t *topology.Topology, st *exec.Statement, params *bind.Params) (exec.Placement, bool) {
	c := r.c
	schema := c.m.Schemas.Current(t)
	if schema == nil || c.m.Fences.Stops(st.Plan) {
		return exec.Placement{}, false
	}
	if st.Plan.Route(schema, &c.dialect.Session, &st.Scanned, params, &r.route) != nil {
		return exec.Placement{}, false
	}
	if !r.correctForLag(t, schema, st.Plan, false) || r.route.Unknown && !t.HomeOwnsAll() {
		return exec.Placement{}, false
	}
	p, err := exec.Place(t, &r.route, exec.Override{}, exec.Override{})
	return p.WithPolicies(t, r.route.Policies), err == nil
}

// ineligible returns the refusal for a statement that no replica may run, for the given reason.
func ineligible(reason string) error {
	return &replicas.Refusal{Outcome: sqlstats.ReplicaIneligible, Cause: errors.New(reason)}
}

// settingSteps returns the statements that give a transaction on a replica the client's settings: first those of the
// client's session, and then those of its own transaction.
func (c *Client) settingSteps() (steps []replicas.Step) {
	unnamed := func(sql string) replicas.Step {
		return replicas.Step{Statement: &wire.Statement{SQL: []byte(sql)}, Arguments: wire.NoArguments}
	}
	if sql := setSQL(c.settings.values, true, func(string) bool { return true }); sql != "" {
		steps = append(steps, unnamed(sql))
	}
	for _, local := range c.Locals() {
		if local.Set != "" {
			steps = append(steps, unnamed(local.Set))
			continue
		}
		arguments := wire.BinaryArguments([]byte(local.Name), []byte(local.Value))
		steps = append(steps, replicas.Step{Statement: setLocalStatement, Arguments: arguments})
	}
	return steps
}

// ownershipSteps returns the statements by which a replica confirms that it has the rows of placement p, which was made
// at the given epoch. The check of the epoch covers a home table that has been sharded since, and rows that have left
// the shard and come back.
func ownershipSteps(p exec.Placement, epoch uint64) []replicas.Step {
	steps := []replicas.Step{{Statement: servesEpochStatement, Arguments: wire.BinaryArguments(wire.Int8(int64(epoch)))}}
	switch p.Check {
	case exec.CheckAll:
		steps = append(steps, replicas.Step{Statement: servesAllStatement, Arguments: wire.NoArguments})
	case exec.CheckKeys:
		steps = append(steps, replicas.Step{Statement: servesKeysStatement, Arguments: keysArguments(p.Keys)})
	}
	return steps
}
