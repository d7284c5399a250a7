package txn

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/pgwire/internal/deadlock"
	"ringside/sidecar/topology"
)

// This file routes DDL, and adapts a transaction to the interfaces of package ddl.

// runDDL runs a DDL statement on the home shard, whose answer the client gets, and then on the other shards if they
// need it. In a transaction block no shard commits yet, so that a failure on one shard changes none.
func (tx *Transaction) runDDL(st *exec.Statement) error {
	router := &tx.c.batch.router
	home, p, err := router.Choose(st, &NoParams)
	if err != nil {
		return err
	}
	d := tx.ddl.Define(home.Backend, st)
	mayHaveTemporary := home.kept || tx.effects.Has(mayChangeState)
	if p.Every && mayHaveTemporary {
		temporary, err := d.NamesTemporary()
		if err != nil {
			return err
		}
		p.Every = !temporary
	}
	if p.Every && len(tx.m.topology().Shards) > 1 {
		other, err := d.NamesOtherDatabase()
		if err != nil {
			return err
		}
		p.Every = !other
	}
	if p.Every && tx.replayed.overflowed {
		return errReplayOverflow
	}
	t := tx.m.topology()
	alteration := &st.Plan.Alteration
	alters := p.Every && !t.HomeOwnsAll() && alteration.Table.Name != ""
	var refersAcross bool
	if alters {
		if refersAcross, err = d.PrepareAlteration(tx.ddlEnv()); err != nil {
			return err
		}
	}
	if p.Every {
		if err := d.FindServers(tx.ddlEnv(), t); err != nil {
			return err
		}
	}
	if err := router.SendPreamble(home, st, p, wire.NoArguments, false); err != nil {
		return err
	}
	route := &router.route
	d.Required = (route.Sharded || route.Copied) && !alteration.View && !alteration.DropsVnodeIndex
	tx.pinned = true
	tx.ddl.NoteStatement(route.Sharded, p.Every)
	if p.Every && hasWord(st, "references") {
		tx.ddl.ExpectForeignKey()
	}
	if route.Sharded {
		tx.expectIndexes(st, route.Tables)
	}
	if !tx.open() {
		tx.c.batch.ForbidRetry()
		if err := tx.ddl.WatchMigration(tx.ddlEnv(), home.Shard()); err != nil {
			return err
		}
	} else if p.Every {
		if err := d.LockReferences(t); err != nil {
			return err
		}
	}
	var tag string
	run := func() (err error) {
		tag, err = d.RunAtHome()
		if err == nil && p.Every {
			err = tx.spread(d, home, t)
		}
		return err
	}
	if p.Every && tx.open() {
		err = tx.runYielding(d, t, run)
	} else {
		err = run()
	}
	if err == nil {
		tx.c.batch.Out.PendComplete(tag)
	}
	pg, ofServer := errors.AsType[*pgconn.PgError](err)
	violatesKey := ofServer && pg.Code == sqlerr.ForeignKeyViolation && pg.ConstraintName != ""
	switch {
	case refersAcross && violatesKey:
		return d.RefuseForeignKey(pg)
	case err == nil && alters && alteration.Detaches && !tx.open():
		// The block gets a commit, whose review gives the former partition a guard.
		tx.wrap()
	}
	return d.ExplainOwnGrant(err)
}

// runYielding calls run, which executes the DDL d on all shards of t, and undoes and retries it if it meets a cycle of
// lock waits. The retries have a time limit. It takes a session on every shard before any lock, since the clients that
// wait for the lock may use up a pool.
func (tx *Transaction) runYielding(d *ddl.Definition, t *topology.Topology, run func() error) error {
	known, err := d.TableLocks()
	if err != nil {
		return err
	}
	if err := tx.carrySettings(); err != nil {
		return err
	}
	for _, shard := range t.Shards {
		if _, err := tx.include(shard.Name); err != nil {
			return sqlerr.FailedOn(shard.Name, nil, err)
		}
	}
	locks := each.Map(known, func(lock ddl.TableLock) deadlock.TableLock { return deadlock.TableLock(lock) })
	return tx.c.runYielding(tx.sessions(), locks, run)
}

// spread runs the DDL d on the other shards of t, after home has run it. If that leaves the copies of a reference table
// (one that each shard has in full) different, it sends them the home shard's rows.
func (tx *Transaction) spread(d *ddl.Definition, home *Session, t *topology.Topology) error {
	if err := tx.carrySettings(); err != nil {
		return err
	}
	differing, err := d.Spread(tx.ddlEnv(), t)
	if err != nil || len(differing) == 0 {
		return err
	}
	return exec.Resend(tx.env(), home, d.Statement, t, differing)
}

// reviewDDL reads the old definitions of the cached tables, to find the changed ones after the commit. If the
// transaction's DDL may change routing and rows are spread over shards, it also validates the resulting tables, and has
// all sidecars block the statements whose routing changes. An error prevents the commit. Call it before the commit, and
// before any session locks its shard's own record of the topology.
func (tx *Transaction) reviewDDL() error {
	env := tx.ddlEnv()
	shards := each.Map(tx.sessions(), (*Session).Shard)
	if err := tx.ddl.WatchMigration(env, shards...); err != nil {
		return err
	}
	if slices.Contains(shards, tx.m.topology().Home()) {
		if err := tx.ddl.BeforeCommit(env); err != nil {
			return tx.explainRefusal(tx.current, err)
		}
	}
	return nil
}

// endDDL tells all sidecars of any DDL that the transaction may have committed, invalidates what that has outdated in
// the cache, and waits for both. The sidecars reload their schemas, or for some DDL only note that those lag (lag.go).
// Call it after the end of every transaction. The error wraps shard.ErrOutcomeUnknown.
func (tx *Transaction) endDDL() error {
	altered := tx.ddl.Ran() || tx.effects.Has(bind.Alters)
	if !altered && !tx.ddl.MayReroute() {
		return nil
	}
	report, err := tx.ddl.AfterEnd(tx.ddlEnv(), needsSchema(tx.m.topology()) || tx.m.Schemas.Wanted())
	tx.ddl.RecordNewTables(tx.ddlEnv())
	tx.ack.Include(&report)
	if altered {
		// The DDL may have revoked a privilege.
		tx.m.deps.Altered()
	}
	return err
}

// ownSchema returns the sidecar's description of the system catalogs as the transaction sees it, with its uncommitted
// DDL. It may query the home shard.
func (tx *Transaction) ownSchema() (*bind.Schema, error) { return tx.ddl.Schema(tx.ddlEnv()) }

// restrictUnknownNames changes route so that st is refused unless the home shard has all rows. Call it if st has names
// that are missing from committed, the sidecar's copy of the committed system catalogs, since the transaction's own DDL
// may have made them refer to a sharded table. In a usable transaction block, route stays as it is if they prove to
// name only new unsharded tables, which may take a query of the home shard.
func (tx *Transaction) restrictUnknownNames(committed *bind.Schema, st *exec.Statement, route *plan.Route) error {
	return tx.ddl.RefuseUnknownNames(tx.ddlEnv(), committed, st, route, tx.Usable() == nil)
}

// newDDLDeps returns the components that package ddl needs, taken from deps.
func newDDLDeps(deps Deps) *ddl.Deps {
	shared := &ddl.Deps{
		Topology: deps.Topology, Schemas: deps.Schemas, Rows: deps.Rows, Keyspaces: deps.Keyspaces,
		Fingerprints: deps.Fingerprints, ReadCatalogs: deps.ReadCatalogs, FollowTables: deps.FollowTables,
		Broadcast: deps.Broadcast, EndCatalog: deps.EndCatalog, MaxCommitAge: maxCommitAge, Log: deps.Log,
	}
	if deps.PoisonEarly != nil {
		shared.SetWriteIntents = func(ctx context.Context, shard string, r *origin.Report) func() {
			_, lift := deps.PoisonEarly(ctx, shard, r)
			return lift
		}
	}
	return shared
}

// ddlEnv returns the context for a call into package ddl: the shared components, and the transaction's present state.
func (tx *Transaction) ddlEnv() ddl.Env {
	return ddl.Env{
		Deps: tx.m.ddl, Client: definingClient{tx}, Task: &tx.c.task,
		Schema: tx.schema, SearchPath: tx.c.dialect.SearchPath, InBlock: tx.open(), Alters: tx.effects.Has(bind.Alters),
	}
}

// definingClient implements ddl.Client, through which package ddl reaches the sessions and the client of a transaction.
type definingClient struct {
	// tx is the transaction that runs the DDL.
	tx *Transaction
}

// ReloadSchema waits while the sidecar reads the committed schema from the system catalogs again. If the transaction
// has a session, the wait fails after schemaWait.
func (d definingClient) ReloadSchema() error { return d.tx.c.reloadSchema() }

// RequireApart returns an error unless the server-side code c may take values from each shard's own copy of its
// sequences. It may if an administrator has given those copies disjoint values.
func (d definingClient) RequireApart(c bind.Code) error { return d.tx.requireApart([]bind.Code{c}) }

// Join returns the transaction's session on shard, and takes one if there is none.
func (d definingClient) Join(shard string) (*backend.Backend, error) {
	s, err := d.tx.include(shard)
	if err != nil {
		return nil, err
	}
	return s.Backend, nil
}

// JoinQuietly returns the transaction's session on shard, for a statement that has already run on the home shard. It
// records in the session what the statement may do (effects), such as write or lock. The client gets none of the
// session's notices until the returned function is called.
func (d definingClient) JoinQuietly(shard string, effects bind.Effects) (*backend.Backend, func(), error) {
	s, err := d.tx.include(shard)
	if err != nil {
		return nil, nil, err
	}
	s.effects |= effects
	s.quiet = true
	return s.Backend, func() { s.quiet = false }, nil
}

// Notice sends report to the client as a NOTICE of its present statement.
func (d definingClient) Notice(report *pgconn.PgError) {
	d.tx.c.batch.Out.Write(wire.AppendReport(nil, "NOTICE", report))
}

// Warn sends report to the client as a WARNING, or as a NOTICE if its SQLSTATE is 00000. It does nothing while the
// client is idle.
func (d definingClient) Warn(report *pgconn.PgError) {
	severity := "WARNING"
	if report.Code == "00000" {
		severity = "NOTICE"
	}
	if batch := d.tx.c.batch; batch != nil {
		batch.Out.WriteReport(severity, report)
	}
}
