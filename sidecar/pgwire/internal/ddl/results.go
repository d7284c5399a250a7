package ddl

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/tabletoken"
	"ringside/shard/origin"
)

// KeepsResultsNotice is the message by which a shard says that the DDL which it is about to commit leaves all cached
// results valid (ringside.keeps_definitions). A shard of an older schema never sends it.
const KeepsResultsNotice = "ringside_results"

// resultToken invalidates the catalog token, and with it all cached results, if a transaction has changed a definition
// or a right.
type resultToken struct {
	// keptOn lists the shards that have sent KeepsResultsNotice, whose DDL leaves the cached results valid.
	keptOn []string
	// due is true if the catalog token, the cache entry on which all cached results depend, must be invalidated when
	// the transaction ends.
	due bool
	// lift removes the transaction's write intent from the catalog token, so that results may be served and stored
	// again. It is nil if the transaction has set none.
	lift func()
}

// noteStatement marks all cached results for invalidation at the transaction's end if the DDL statement st may commit
// by itself, since no shard is asked about such a statement. Mere maintenance is exempt. Call it before st runs.
func (r *resultToken) noteStatement(st *plan.Statement) {
	mayCommit := st.Effects.Has(bind.NoTransaction) || st.Unparsed
	if mayCommit && !st.Maintains {
		r.due = true
	}
}

// NoteKeepsResults records that the named shard has sent KeepsResultsNotice, so that its DDL does not invalidate the
// cached results.
func (c *Change) NoteKeepsResults(shard string) { c.results.keptOn = append(c.results.keptOn, shard) }

// SetCatalogIntent suspends the use of cached results, if the DDL that the named shard is about to commit concerns
// cached results. Call it after that shard's report. It puts a write intent on the catalog token, the cache entry on
// which all results depend, so that none is served or stored until the token is invalidated. Without that:
//
//  1. The DDL makes a view read table B, and commits.
//  2. A reader that still has the old definition of the view gets B's rows, and stores them without B's token.
//  3. Another client's write of B is acknowledged, and the next reader is given those rows.
//
// If the write intent cannot be set, the DDL counts as made outside ringside until it is acknowledged.
func (c *Change) SetCatalogIntent(env Env, shard string) {
	r := &c.results
	if !env.Alters || slices.Contains(r.keptOn, shard) {
		return
	}
	r.setIntent(env)
}

// maxSuspension is the longest that SuspendResults lasts, since a batch job must not send all reads to the shard for
// hours. It is shorter than the lifetime of a write intent.
const maxSuspension = 10 * time.Second

// SuspendResults keeps all sidecars from serving or storing results until the transaction ends, or for maxSuspension.
// Call it before code that commits by itself and may notify. The sidecar cannot act before such a commit, so this could
// happen otherwise:
//
//  1. The code changes a row, sends NOTIFY and commits.
//  2. A listener gets the notification, and is served the old result.
//  3. The WAL reader or the code's reply invalidates the token.
func (c *Change) SuspendResults(env Env) {
	r := &c.results
	r.setIntent(env)
	if r.lift == nil {
		return
	}
	lift := sync.OnceFunc(r.lift)
	timer := time.AfterFunc(maxSuspension, lift)
	r.lift = func() {
		timer.Stop()
		lift()
	}
}

// setIntent keeps all sidecars from serving or storing results. It puts a write intent on the catalog token, the cache
// entry on which all results depend, unless the transaction has one there or no results are cached. In any case it
// marks the token for invalidation.
func (r *resultToken) setIntent(env Env) {
	r.due = true
	t := env.Topology.Current()
	if r.lift != nil || env.SetWriteIntents == nil || !t.CachesResults() {
		return
	}
	var report origin.Report
	report.EndToken(tabletoken.Catalog)
	env.Task.Offload(func(ctx context.Context) { r.lift = env.SetWriteIntents(ctx, t.Home(), &report) })
}

// invalidate invalidates all cached results if the transaction's DDL requires it, and ends the suspension of caching
// that setIntent has begun. Call it when the transaction has ended. The report says when the client may be told. From
// then on, no sidecar serves a result that the DDL has outdated.
func (r *resultToken) invalidate(env Env) (report origin.Report, err error) {
	if r.due && env.EndCatalog != nil {
		env.Task.Offload(func(ctx context.Context) {
			if r.lift != nil {
				r.lift()
			}
			err = env.EndCatalog(ctx, &report)
		})
	}
	return report, err
}
