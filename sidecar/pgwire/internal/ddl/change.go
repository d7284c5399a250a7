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

// Change tracks the DDL of one transaction, and what it does to routing and to the caches. The zero value is a
// transaction without DDL.
//
// By their polls alone, the sidecars' schemas would lack that DDL until some time after its commit. They would split
// statements by the old columns, and let them run under a policy that reads rows of other shards.
type Change struct {
	// ran is true if the transaction has begun a DDL statement, even one that has failed, or if an audit has found that
	// a function or DO block has run DDL. DDL that is found only at the commit does not set it.
	ran bool
	// namedSharded is true if a DDL statement of the transaction has named a sharded table, or ShardNewTables has
	// sharded one. A name that the sidecar does not know yet, such as a new view's, may then stand for sharded rows.
	namedSharded bool

	// mayReroute is true if the transaction may have run DDL that may change how statements are routed. That is assumed
	// of all DDL but TRUNCATE and DDL on temporary tables, and of code that commits by itself.
	mayReroute bool
	// fence is the ID under which the transaction has told all sidecars to block statements (SetFence) or to check
	// writes (WatchWriters), or "" if it has done neither. It stays set after LiftFence.
	fence string
	// mayChangeCode is true if the DDL may have added or changed a function, an operator or a domain.
	mayChangeCode bool
	// ownSchema is the schema with the transaction's uncommitted DDL, as its session on the home shard has shown it. It
	// is nil if it has not been read since the last DDL that may change routes, or since ForgetSchema.
	ownSchema *bind.Schema

	// changesDefaults is true if the DDL may have changed the settings that new sessions start with.
	changesDefaults bool
	// everywhere is true if some of the DDL was meant for all shards, and not just for one that the client has named.
	// DDL that an audit has found in a function or DO block counts as such.
	everywhere bool
	// inCode is true if some of the DDL ran inside a function or DO block, so that the sidecar has learned of it only
	// by asking the shard afterwards.
	inCode bool
	// catches is true if a function or DO block that has run DDL may catch a unique violation.
	catches bool
	// deferral tracks whether the DDL is simple enough to skip the validation before the commit, and the reload of the
	// schemas.
	deferral deferral
	// results tracks whether the DDL must invalidate all cached results.
	results resultToken
	// review validates the resulting tables before the commit.
	review review
	// types lets the transaction use the types that it has created, on all shards.
	types newTypes
	// servers records which shards share a server, and so must get a statement on roles or tablespaces only once.
	servers sharedServers
	// migration finds the cached rows that the DDL has changed. It is nil unless DDL is about to commit, or has
	// committed.
	migration migration
}

// Ran reports whether the transaction has begun a DDL statement, even one that has failed, or an audit has found that a
// function or DO block has run DDL. DDL that is found only at the commit does not count.
func (c *Change) Ran() bool { return c.ran }

// MayReroute reports whether the transaction may have run DDL that may change how statements are routed. That is
// assumed of all DDL but TRUNCATE and DDL on temporary tables, and of code that commits by itself.
func (c *Change) MayReroute() bool { return c.mayReroute }

// NamedSharded reports whether a DDL statement of the transaction has named a sharded table, or ShardNewTables has
// sharded one. A name that the sidecar does not know yet, such as a new view's, may then stand for sharded rows.
func (c *Change) NamedSharded() bool { return c.namedSharded }

// OwnSchema returns the schema with the transaction's uncommitted DDL, or nil if that has not been read since the last
// DDL that may change routes, or since ForgetSchema. Unlike Schema, it never asks a shard.
func (c *Change) OwnSchema() *bind.Schema { return c.ownSchema }

// Catches reports whether some of the transaction's DDL ran inside a function or DO block whose exception handler may
// catch a unique violation. The handler would miss a duplicate that the sidecar finds across shards afterwards.
func (c *Change) Catches() bool { return c.catches }

// NoteStatement records that a DDL statement is about to run. namesSharded is true if it names a sharded table, and
// everywhere is true if it is meant for all shards.
func (c *Change) NoteStatement(namesSharded, everywhere bool) {
	c.ran = true
	c.namedSharded = c.namedSharded || namesSharded
	c.everywhere = c.everywhere || everywhere
}

// NoteAtCommit records that a shard has reported DDL during the commit. Nothing more is known of that DDL, so it counts
// as changing routes and code.
func (c *Change) NoteAtCommit() {
	c.mayReroute = true
	c.mayChangeCode = true
	c.deferral.refuse()
}

// NoteOwnCommits records that a procedure or DO block which commits by itself is about to run. It may commit any DDL
// unseen by the sidecar, so afterwards the sidecars reload their schemas, and all cached results are invalidated.
func (c *Change) NoteOwnCommits() {
	c.NoteAtCommit()
	c.results.due = true
}

// MayAddCode reports whether the transaction's DDL may have added a function, trigger or default that changes a session
// setting, or that changes on which shards a statement must run. That is assumed of all DDL after which the sidecars
// must reload their schemas.
func (c *Change) MayAddCode() bool { return c.deferral.refused }

// HasCreated reports whether the transaction's DDL has created a relation with this name. It is false if the DDL is not
// of the simple kind after which the sidecars may keep their schemas, since names are tracked only for that.
func (c *Change) HasCreated(name string) bool { return c.deferral.lag.HasCreated(name) }

// catalogStatement describes the system catalogs as a client's session sees them, for Schemas.Uncommitted.
var catalogStatement = wire.Own(pgcatalog.ClientChangesSQL)

// Follow records st if it is DDL, and adjusts the routing of other statements to the transaction's uncommitted DDL. If
// that DDL may have changed the functions that st runs or the row security policies on its tables, Follow puts the
// current functions into route, and returns p with the current policies. Otherwise it returns p unchanged. After DDL it
// may query the home shard, and take a session on every shard to learn the new types. Call it before sending each
// statement.
func (c *Change) Follow(
	env Env, st *exec.Statement, p exec.Placement, route *plan.Route,
) (exec.Placement, error) {
	if effects := st.Plan.Effects; effects.Has(bind.Alters) {
		c.changesDefaults = c.changesDefaults || st.Plan.Defaults.Changes
		// TRUNCATE and temporary tables are everyday work, which must not pay for reading the catalogs.
		if effects.Has(bind.Opaque) || !effects.Has(bind.Writes|bind.SessionState) {
			// The statement has not run yet, so it counts only after the rest of this function.
			defer func() {
				c.mayReroute = true
				c.ownSchema = nil
			}()
			c.mayChangeCode = c.mayChangeCode || st.Plan.Definition == nil
			c.deferral.note(env, st.Plan)
			c.results.noteStatement(st.Plan)
		}
	}
	t := env.Topology.Current()
	if !c.mayReroute || !env.InBlock || st.Plan.Kind == plan.DDL || p.Shard == "" || len(t.Shards) == 1 {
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

// RefuseUnknownNames makes route demand all rows on one shard, so that st is refused unless the home shard has them
// all. Call it for a statement with names that the committed schema lacks, since the transaction's DDL may have made
// them stand for a sharded table. It leaves route alone if they are all new home tables, so that a migration can fill
// them. Finding that out takes a query, so it is tried only if usable is true: the transaction can run statements.
func (c *Change) RefuseUnknownNames(
	env Env, committed *bind.Schema, st *exec.Statement, route *plan.Route, usable bool,
) error {
	if c.mayReroute && env.InBlock && usable && !env.Topology.Current().HomeOwnsAll() {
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

// noteInCode records that a shard has reported DDL inside a function or DO block. catches is true if that code may
// catch a unique violation.
func (c *Change) noteInCode(catches bool) {
	c.ran = true
	c.mayReroute = true
	c.everywhere = true
	c.inCode = true
	c.mayChangeCode = true
	c.deferral.refuse()
	c.catches = c.catches || catches
	c.ownSchema = nil
}

// ForgetSchema discards the saved schema with the transaction's uncommitted DDL, so that it is read again when needed.
// Call it after a rollback to a savepoint, which may have undone DDL such as the drop of a row security policy.
func (c *Change) ForgetSchema() { c.ownSchema = nil }

// Schema returns the schema with the transaction's uncommitted DDL. It reads that from the transaction's session on the
// home shard, unless it has done so since the last DDL.
func (c *Change) Schema(env Env) (*bind.Schema, error) {
	if c.ownSchema != nil {
		return c.ownSchema, nil
	}
	t := env.Topology.Current()
	home, err := env.Client.Join(t.Home())
	if err != nil {
		return nil, err
	}
	values, err := describeIn([]*backend.Backend{home}, catalogStatement, shardKeysStatement)
	if err == nil {
		env.Task.Offload(func(context.Context) { c.ownSchema, err = env.Schemas.Uncommitted(t, values[0][0], values[0][1]) })
	}
	return c.ownSchema, err
}

// BeforeCommit validates the tables that the transaction's DDL results in. If the DDL changes how statements are
// routed, it blocks those statements on all sidecars by SetFence. It does nothing if the home shard has all rows, or if
// the DDL is so simple that the sidecars may keep their schemas. After an error the transaction must not commit. The
// transaction must have a session on the home shard.
func (c *Change) BeforeCommit(env Env) error {
	if !c.mayReroute || env.Topology.Current().HomeOwnsAll() || c.deferral.holds(env) {
		return nil
	}
	own, err := c.Schema(env)
	if err == nil && c.everywhere && env.ReadCatalogs != nil {
		err = c.review.validate(env, own, c.inCode)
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

// rerouted returns the words to fence: those of the names that own, the transaction's own schema, routes differently.
// After deferred DDL it also compares own with a freshly loaded schema, since the transaction's first schema may lack a
// table by which other sidecars already route.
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

// explainViolation returns a refusal to replace failure, another shard's error for DDL that the home shard has
// accepted. A new check constraint that needs other shards' rows may have failed for that reason alone, so the client
// gets the refusal that the commit would have given. The result is nil if the shard's own error stands.
func (c *Change) explainViolation(env Env, failure error) error {
	if sqlerr.StateOf(failure) != sqlerr.CheckViolation || !env.InBlock {
		return nil
	}
	own, err := c.Schema(env)
	if err != nil {
		return nil
	}
	if err := c.review.validateCode(env, own); sqlerr.StateOf(err) == sqlerr.NotSupported {
		return err
	}
	return nil
}

// AfterEnd brings the schemas of all sidecars up to date with the transaction's DDL, invalidates the cached rows and
// results that the DDL has outdated, and waits for both. It also lifts the transaction's fence, updates the topology
// for dropped or renamed tables, and has the sidecars replace their sessions if default settings may have changed.
//
// Call it after the commit or rollback. keepsSchema is false if the sidecar needs no schema, and the schemas, the fence
// and the topology are then left alone. report says how long the client's acknowledgement of the commit must be
// delayed. The error wraps shard.ErrOutcomeUnknown.
func (c *Change) AfterEnd(env Env, keepsSchema bool) (report origin.Report, err error) {
	if c.changesDefaults {
		// The sidecars must replace their sessions before the catalog token is invalidated. Otherwise one could read a
		// role's settings anew from a session that still has the old defaults.
		env.broadcast(FenceMessage{Defaults: true})
	}
	report, err = c.results.invalidate(env)
	switch outdates := keepsSchema && (c.mayReroute || c.fence != ""); {
	case !outdates:
	case c.fence == "" && c.deferral.holds(env):
		c.deferral.commit(env)
	default:
		env.awaitSchema()
		c.followTables(env)
		c.publish(env)
	}
	if c.migration != nil {
		err = cmp.Or(c.finishMigration(env), err)
	}
	return report, err
}

// followTables updates the topology's entries for the tables that the DDL has dropped or renamed, and warns the client
// if that fails. It must precede publish, which lets the statements on these tables run again, so that all sidecars
// route them by the new entries.
func (c *Change) followTables(env Env) {
	t := env.Topology.Current()
	oids := vacated(t, env.Schema, env.Schemas.Current(t))
	if len(oids) == 0 || env.FollowTables == nil {
		return
	}
	var err error
	env.Task.Offload(func(ctx context.Context) { err = env.FollowTables(ctx, oids) })
	env.awaitSchema() // It needs the new records.
	if err == nil {
		return
	}
	names := slices.Sorted(maps.Keys(oids))
	env.Log.Warn("the records of tables have not followed a migration", "tables", names, "error", err)
	env.warn("`ringside table list` shows what is left to do.",
		fmt.Sprintf("the cluster has not followed the change of %s: %v", strings.Join(names, ", "), err))
}

// vacated finds the tables with a record in t that have lost their name between the schemas before and after, or have
// become partitions. It maps each recorded name to the OID that its table had before. Either schema may be nil.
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

// publish makes the other sidecars reload their schemas and let the statements run that the migration has blocked, and
// waits for them. Without a fence it tells them nothing unless the schema has changed, and there are several shards or
// some code changes its session. It also warns the client of each new row security policy for which statements may be
// refused. Call it after this sidecar has reloaded its own schema.
func (c *Change) publish(env Env) {
	t := env.Topology.Current()
	before := env.Schema
	after := env.Schemas.Current(t)
	concernsOthers := len(t.Shards) > 1 || (after != nil && after.AllSessionChanges().Any())
	changed := c.mayReroute && after != before && concernsOthers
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
