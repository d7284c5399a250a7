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

// resultToken ends the token of the catalogs if a transaction has changed a definition or a right.
type resultToken struct {
	keptOn []string // the shards that have sent KeepsResultsNotice
	due    bool
	lift   func() // takes away the poison; nil: there is none
}

// noteStatement precedes DDL. No shard is asked about a statement that may commit by itself.
func (r *resultToken) noteStatement(st *plan.Statement) {
	mayCommit := st.Effects.Has(bind.NoTransaction) || st.Unparsed
	if mayCommit && !st.Maintains {
		r.due = true
	}
}

// NoteKeepsResults takes a shard's KeepsResultsNotice.
func (c *Change) NoteKeepsResults(shard string) { c.results.keptOn = append(c.results.keptOn, shard) }

// PoisonCatalog follows the report of a shard that is about to commit. If DDL concerns results, none is served or
// stored from then until the token is ended. Otherwise:
//
//  1. The DDL makes a view read table B, and commits.
//  2. A reader that has judged the old view gets B's rows, and stores them without B's token.
//  3. Another client's write of B is acknowledged, and the next reader is given those rows.
//
// If the poison fails, the DDL counts as made outside ringside until it is acknowledged.
func (c *Change) PoisonCatalog(env Env, shard string) {
	r := &c.results
	if !env.Alters || slices.Contains(r.keptOn, shard) {
		return
	}
	r.poison(env)
}

// maxSuspension bounds SuspendResults, since a batch job must not send all reads to the shard for hours. It is below
// the life of a poison.
const maxSuspension = 10 * time.Second

// SuspendResults keeps all sidecars from serving or storing results until the transaction ends, or for maxSuspension.
// It precedes code that commits by itself and may notify. The sidecar cannot act before such a commit, so otherwise:
//
//  1. The code changes a row, sends NOTIFY and commits.
//  2. A listener gets the notification, and is served the old result.
//  3. The WAL reader or the code's reply ends the token.
func (c *Change) SuspendResults(env Env) {
	r := &c.results
	r.poison(env)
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

// poison puts a write intent on the token of the catalogs, unless the transaction has one there.
func (r *resultToken) poison(env Env) {
	r.due = true
	t := env.Topology.Current()
	if r.lift != nil || env.Poison == nil || !t.CachesResults() {
		return
	}
	var report origin.Report
	report.EndToken(tabletoken.Catalog)
	env.Task.Offload(func(ctx context.Context) { r.lift = env.Poison(ctx, t.Home(), &report) })
}

// end follows the transaction. From the acknowledgement on, no sidecar serves a result that its DDL has outdated.
func (r *resultToken) end(env Env) (report origin.Report, err error) {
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
