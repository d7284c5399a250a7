package ddl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// Change follows what a transaction's DDL does to routing. By their polls alone, the sidecars' schemas would lack
// that DDL until some time after its commit: they would split statements by the old columns, and let them run under a
// policy that reads rows of other shards.
type Change struct {
	ran          bool // the transaction has run DDL that the router has seen
	namedSharded bool // which has named a sharded table, so names that the schema lacks may lead to it

	possible bool         // the transaction has run DDL that may change how statements are routed
	fence    string       // the ID of the one that it has set; empty: none
	code     bool         // some of it may have added or changed a function, an operator or a domain
	own      *bind.Schema // as the home shard's session has shown it since the last DDL; nil: it has not been asked

	defaults   bool // some of its DDL may have changed the settings that new sessions start with
	everywhere bool // some of its DDL was meant for all shards, and not for one that the client has named
	hidden     bool // some of it was inside code
	catches    bool // which may handle a unique violation
	deferral   deferral
	results    resultToken
	review     review
	types      newTypes
	servers    sharedServers
	migration  migration // nil unless DDL is about to commit, or has
}

// Ran reports whether the transaction has run DDL that the router has seen.
func (c *Change) Ran() bool { return c.ran }

// Possible reports whether the transaction has run DDL that may change how statements are routed.
func (c *Change) Possible() bool { return c.possible }

// NamedSharded reports whether the DDL has named a sharded table, to which names that the schema lacks may lead.
func (c *Change) NamedSharded() bool { return c.namedSharded }

// Own returns the schema as the transaction has made it, or nil if that has not been read since the last DDL.
func (c *Change) Own() *bind.Schema { return c.own }

// Catches reports whether code has run some of the DDL, and may handle a unique violation.
func (c *Change) Catches() bool { return c.catches }

// NoteStatement precedes a DDL statement. everywhere says that it is meant for all shards.
func (c *Change) NoteStatement(namesSharded, everywhere bool) {
	c.ran = true
	c.namedSharded = c.namedSharded || namesSharded
	c.everywhere = c.everywhere || everywhere
}

// NoteAtCommit says that a shard has told of DDL during the commit.
func (c *Change) NoteAtCommit() {
	c.possible = true
	c.code = true
	c.deferral.refuse()
}

// NoteOwnCommits precedes code that commits by itself, and so may run any DDL without a shard's report.
func (c *Change) NoteOwnCommits() {
	c.NoteAtCommit()
	c.results.due = true
}

// MayAddCode reports whether the DDL may have added code that changes a setting or a route.
func (c *Change) MayAddCode() bool { return c.deferral.refused }

// HasCreated reports whether the DDL has created a relation of a name, and has added no such code.
func (c *Change) HasCreated(name string) bool { return c.deferral.lag.HasCreated(name) }

var catalogStatement = wire.Own(pgcatalog.ClientChangesSQL)

// Follow gives a statement that is about to run the policies and the code as the transaction has them. It notes DDL.
func (c *Change) Follow(
	env Env, st *exec.Statement, p exec.Placement, route *plan.Route,
) (exec.Placement, error) {
	if effects := st.Plan.Effects; effects.Has(bind.Alters) {
		c.defaults = c.defaults || st.Plan.Defaults.Changes
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(bind.Opaque) || !effects.Has(bind.Writes|bind.SessionState) {
			defer func() { c.possible, c.own = true, nil }()
			c.code = c.code || st.Plan.Definition == nil
			c.deferral.note(env, st.Plan)
			c.results.noteStatement(st.Plan)
		}
	}
	t := env.Topology.Current()
	if !c.possible || !env.InBlock || st.Plan.Kind == plan.DDL || p.Shard == "" || len(t.Shards) == 1 {
		return p, nil
	}
	if t.HomeOwnsAll() && !route.Effects.Has(bind.Opaque) {
		return p, nil
	}
	if route.PlainlyHome() && p.Shard == t.Home() && c.deferral.holds(env) {
		return p, nil
	}
	schema, err := c.Schema(env)
	if err == nil && c.everywhere {
		err = c.types.share(env, schema, p)
	}
	if err != nil {
		return p, err
	}
	p.Policies = nil
	return p.WithPolicies(t, st.Plan.Amend(schema, env.SearchPath, &st.Scanned, route)), nil
}

// JudgeUnknown refuses the route of a statement with names that the committed schema lacks, since the transaction's DDL
// may have led them to a sharded table. A new home table passes, so that a migration can fill it. usable says that
// the transaction can run statements.
func (c *Change) JudgeUnknown(
	env Env, committed *bind.Schema, st *exec.Statement, route *plan.Route, usable bool,
) error {
	if c.possible && env.InBlock && usable && !env.Topology.Current().HomeOwnsAll() {
		own, err := c.Schema(env)
		if err != nil || st.Plan.UnknownsAreNewTables(committed, own, env.SearchPath) {
			return err
		}
	}
	route.Target = plan.AllRows
	route.Method = plan.NoMethod
	route.Reason = "it names what this transaction has created"
	route.Hint = "Commit first."
	return nil
}

// noteHidden follows DDL that code has run. catches is as in bind.CodeRun.
func (c *Change) noteHidden(catches bool) {
	c.ran = true
	c.possible = true
	c.everywhere = true
	c.hidden = true
	c.code = true
	c.deferral.refuse()
	c.catches = c.catches || catches
	c.own = nil
}

// Forget follows a rollback to a savepoint, which may have brought a policy back.
func (c *Change) Forget() { c.own = nil }

// Schema returns the schema as the transaction has made it.
func (c *Change) Schema(env Env) (*bind.Schema, error) {
	if c.own != nil {
		return c.own, nil
	}
	t := env.Topology.Current()
	home, err := env.Client.Join(t.Home())
	if err != nil {
		return nil, err
	}
	values, err := describeIn([]*backend.Backend{home}, catalogStatement, shardKeysStatement)
	if err == nil {
		env.Task.Offload(func(context.Context) { c.own, err = env.Schemas.Uncommitted(t, values[0][0], values[0][1]) })
	}
	return c.own, err
}

// BeforeCommit reviews the transaction's DDL, and sets a fence if that changes how statements are routed. The
// transaction has a session on the home shard.
func (c *Change) BeforeCommit(env Env) error {
	if !c.possible || env.Topology.Current().HomeOwnsAll() || c.deferral.holds(env) {
		return nil
	}
	own, err := c.Schema(env)
	if err == nil && c.everywhere && env.ReadCatalogs != nil {
		err = c.review.judge(env, own, c.hidden)
	}
	if err != nil {
		return err
	}
	words, err := rerouted(env, own)
	if len(words) > 0 {
		c.SetFence(env, words, false)
	}
	return err
}

// rerouted returns the words to fence for the schema own. The transaction's first schema may lack a table of deferred
// DDL, by which other sidecars route already.
func rerouted(env Env, own *bind.Schema) ([]string, error) {
	words := own.Rerouted(env.Schema)
	if env.Schemas.Lag(env.Schema) == nil {
		return words, nil
	}
	if err := env.Client.ReloadSchema(); err != nil {
		return nil, err
	}
	committed := cmp.Or(env.Schemas.Current(env.Topology.Current()), env.Schema)
	return append(words, own.Rerouted(committed)...), nil
}

// explainViolation follows DDL that the home shard has run and another shard has failed. A new check that needs other
// shards' rows may have failed for that reason alone, so the client gets the refusal that the commit would have given.
// It returns nil if the shard's own error stands.
func (c *Change) explainViolation(env Env, failure error) error {
	if sqlerr.StateOf(failure) != sqlerr.CheckViolation || !env.InBlock {
		return nil
	}
	own, err := c.Schema(env)
	if err != nil {
		return nil
	}
	if err := c.review.judgeCode(env, own); sqlerr.StateOf(err) == sqlerr.NotSupported {
		return err
	}
	return nil
}

// AfterEnd returns when the transaction's DDL is in force: in the schemas of all sidecars, and in the cache.
// keepsSchema says that the sidecar has a use for its schema. The report says when the client may be told. The error
// wraps shard.ErrOutcomeUnknown.
func (c *Change) AfterEnd(env Env, keepsSchema bool) (report origin.Report, err error) {
	if c.defaults { // before the token ends, or a session with the old defaults could describe a role anew
		env.broadcast(FenceMessage{Defaults: true})
	}
	report, err = c.results.end(env)
	switch outdates := keepsSchema && (c.possible || c.fence != ""); {
	case !outdates:
	case c.fence == "" && c.deferral.holds(env):
		c.deferral.commit(env)
	default:
		_ = env.Client.ReloadSchema() // a later statement that finds a name unknown tries again
		c.followTables(env)
		c.publish(env)
	}
	if c.migration != nil {
		err = cmp.Or(c.finishMigration(env), err)
	}
	return report, err
}

// followTables has the cluster's records follow the tables that the DDL has dropped or renamed. It precedes publish, so
// that the fence keeps statements off these names until all sidecars route them by the new records.
func (c *Change) followTables(env Env) {
	t := env.Topology.Current()
	oids := vacated(t, env.Schema, env.Schemas.Current(t))
	if len(oids) == 0 || env.FollowTables == nil {
		return
	}
	var err error
	env.Task.Offload(func(ctx context.Context) { err = env.FollowTables(ctx, oids) })
	_ = env.Client.ReloadSchema() // for the new records; a later statement tries again
	if err == nil {
		return
	}
	names := slices.Sorted(maps.Keys(oids))
	env.Log.Warn("the records of tables have not followed a migration", "tables", names, "error", err)
	env.warn("`ringside table list` shows what is left to do.",
		fmt.Sprintf("the cluster has not followed the change of %s: %v", strings.Join(names, ", "), err))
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
func (c *Change) publish(env Env) {
	t := env.Topology.Current()
	before := env.Schema
	after := env.Schemas.Current(t)
	concernsOthers := len(t.Shards) > 1 || (after != nil && after.AllSettingChanges().Any())
	changed := c.possible && after != before && concernsOthers
	if changed && len(t.Shards) > 1 && before != nil && after != nil {
		for _, p := range after.Policies() {
			if !slices.Contains(before.Policies(), p) {
				env.warn(bind.PolicyCure, fmt.Sprint("statements may be refused, because ", p))
			}
		}
	}
	if changed || c.fence != "" {
		c.LiftFence(env)
	}
}
