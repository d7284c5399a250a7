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
	// keptOn lists the shards that have reported, by KeepsResultsNotice, that the transaction's DDL there leaves all
	// cached results valid.
	keptOn []string
	// due is true if the catalog token, the cache entry on which all cached results depend, must be invalidated when
	// the transaction ends.
	due bool
	// lift removes the transaction's write intent, the marker in the cache that keeps all sidecars from serving or
	// storing query results while its DDL commits. It is nil if the transaction has set none.
	lift func()
}

// noteStatement marks all cached results for invalidation at the transaction's end if the DDL statement st may commit
// by itself. No shard can then be asked before the commit whether the results stay valid. DDL that changes only
// storage, statistics or indexes is exempt. Call it before st runs.
func (r *resultToken) noteStatement(st *plan.Statement) {
	mayCommit := st.Effects.Has(bind.NoTransaction) || st.Unparsed
	if mayCommit && !st.Maintains {
		r.due = true
	}
}

// NoteKeepsResults records that the named shard has reported, by KeepsResultsNotice, that the transaction's DDL there
// leaves all cached results valid. The commit on that shard then does not invalidate them.
func (c *Change) NoteKeepsResults(shard string) { c.results.keptOn = append(c.results.keptOn, shard) }

// SetCatalogIntent keeps all sidecars from serving or storing cached results while the named shard commits DDL, unless
// that shard has sent KeepsResultsNotice to say that they stay valid. Call it after the shard's checks before the
// commit. It does nothing for a transaction without DDL. It makes AfterEnd invalidate all results, and until then puts
// a marker, a write intent, on the cache entry on which they all depend. Without the marker:
//
//  1. The DDL makes a view read table B, and commits.
//  2. A reader that still has the old definition of the view gets B's rows, and stores them as not depending on B.
//  3. Another client's write of B is acknowledged, and the next reader is given those rows.
//
// If the marker cannot be set, the DDL commits all the same, and stale results may be served until it is acknowledged.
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
// It also makes AfterEnd invalidate all results. Call it before code that commits by itself and may notify. The sidecar
// cannot act before such a commit, so this could happen otherwise:
//
//  1. The code changes a row, sends NOTIFY and commits.
//  2. A listener gets the notification, and is served the old result.
//  3. Only then is that result invalidated, by the WAL reader or when the code returns.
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
// that setIntent has begun. Call it when the transaction has ended. report says how long the client's acknowledgement
// of the commit must be delayed. After that delay, no sidecar serves a result that the DDL has outdated.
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
