package operator

import (
	"context"

	"ringside/internal/schema"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/cacheload"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// Reporter fills the answers of the admin API's read-only routes. Set the fields before use. Safe for concurrent use.
type Reporter struct {
	Config    *config.Config
	Topology  *topology.Holder
	Catalog   *feed.Catalog // nil: the cluster has none
	Feed      *feed.Feed
	Peers     *peers.Peers
	Fleet     *origin.Fleet
	Handover  *handover.Carrier
	Health    *reconcile.Health
	Load      *cacheload.Monitor
	Forecast  *Forecaster
	Agreement *reconcile.Agreement
	Adopter   *Adopter
	Losses    *Losses
	Follower  *rows.Follower
	Tables    *tables.Registry
	Verifier  *rows.Verifier
	Resolver  *rows.Resolver // may be nil
	// IDObstacle returns why the home shard gives no ids. It may be nil.
	IDObstacle func(home string) error
	Heat       *rows.Heat
	HotTags    *heat.Group
	Proxy      *proxy.Server
	Events     *reconcile.EventsKeeper
	Shards     *Shards
	Near       *Near
	Catalogs   *schema.Watcher // of the shards' system catalogs
	// SQLStats returns the state of the SQL endpoint. It waits only for the endpoint's event loop. Nil: there is none.
	SQLStats func() sqlstats.Snapshot
	// SQLShapes is the same for the endpoint's table of statements.
	SQLShapes func() sqlstats.Shapes
	// ReloadError returns why the last reload of the configuration has failed, or nil.
	ReloadError func() error
	// Restores may be nil.
	Restores *reconcile.RestoreReconciler
	// MoreWarnings, if set, lists the warnings of components that the Reporter does not know. It must not block.
	MoreWarnings func() []admin.Problem
}

// Members returns the sidecars that gossip knows, for /members.
func (r *Reporter) Members() []admin.Member {
	all := r.Peers.Members()
	out := make([]admin.Member, len(all))
	for i, x := range all {
		out[i] = admin.Member{
			Name: x.Name, Addr: x.Addr, Redis: x.Meta.Redis, Admin: x.Meta.Admin, Version: x.Meta.Version, Boot: x.Meta.Boot,
			Epoch: x.Hint.Epoch, Digest: x.Hint.Digest, State: x.State.String(), Self: x.Self,
			Keyspaces: x.Meta.Keyspaces,
		}
	}
	return out
}

// Pools returns the state of each shard's session pool, for /pools.
func (r *Reporter) Pools() []admin.Pool {
	all := r.Fleet.Pools()
	out := make([]admin.Pool, len(all))
	for i, p := range all {
		out[i] = admin.Pool{
			Name: p.Name, Budget: p.Budget, Limit: p.Limit, InUse: p.InUse, Idle: p.Idle, Waiting: p.Waiting,
			OldestWaitMS: p.OldestWait.Milliseconds(), Served: p.Served, Shed: p.ShedFull + p.ShedLate,
			State: "up", LastError: p.LastError,
			Diagnosis: string(p.Diagnosis), Refused: p.Refused, SpareShed: p.SpareShed,
			SetupError: p.SetupError, Pooled: p.Pooled, SlotsShort: p.Shortfall,
		}
		if b := p.Activity.Blocker; b.PID != 0 {
			out[i].Blocker = &admin.Blocker{PID: b.PID, User: b.User, Application: b.Application, Seconds: b.Age.Seconds()}
		}
		for _, x := range p.Replicas {
			out[i].Replicas = append(out[i].Replicas, admin.Replica{
				Name: x.Name, InUse: x.InUse, Idle: x.Idle, LastError: x.Fault,
				Served: x.Loads.Served, Behind: x.Loads.Behind, Changed: x.Loads.Changed, Failed: x.Loads.Failed,
			})
		}
		if !p.DownSince.IsZero() {
			out[i].State = "down"
		}
	}
	return out
}

// Counts returns the request counters that /history samples.
func (r *Reporter) Counts() admin.Counts {
	c := r.Proxy.Counts()
	var sql sqlstats.Counts
	if r.SQLStats != nil {
		sql = r.SQLStats().Total
	}
	fromCache, counted := sql.CacheShare(c.RowHits, c.RowMisses)
	return admin.Counts{
		Counted: counted, FromCache: fromCache,
		Requests: c.Requests + sql.Statements.Calls(), Errors: c.Errors + sql.Statements.Errors,
		Hits: c.RowHits + sql.ResultHits, Misses: c.RowMisses + sql.ResultMisses, NearHits: c.NearHits + sql.ResultNearHits,
	}
}

// Invalidation returns how each shard's write-ahead log is followed, for /invalidation.
func (r *Reporter) Invalidation() admin.Invalidation {
	streams := r.Follower.Streams()
	if streams == nil {
		return admin.Invalidation{Mode: "off"}
	}
	out := admin.Invalidation{Mode: "wal"}
	for _, st := range streams.State() {
		f := admin.Following{
			Name: st.Shard, State: string(st.Role), Follower: st.Follower, Degraded: st.Degraded,
			Reason: st.Reason, Advice: st.Advice, Left: st.Left,
			Slot: st.Slot, WALStatus: st.WALStatus, RetainedBytes: st.RetainedBytes,
		}
		if st.Known {
			f.LagMS = new(st.Lag.Milliseconds())
		}
		if st.Slot != "" && st.SafeBytes >= 0 {
			f.SafeBytes = &st.SafeBytes
		}
		out.Shards = append(out.Shards, f)
	}
	return out
}

// Verify compares a sample of n cached rows with their shards, for /verify.
func (r *Reporter) Verify(ctx context.Context, n int) admin.Verification {
	got := r.Verifier.Verify(ctx, n)
	out := admin.Verification{
		Epoch: got.Epoch, Seen: got.Seen, Complete: got.Complete, Checked: got.Fresh + got.Absent + got.Stale,
		Fresh: got.Fresh, Absent: got.Absent, Stale: got.Stale, Changed: got.Changed, Superseded: got.Superseded,
		Unchecked: got.Unchecked, TookMS: got.Took.Milliseconds(), Faults: got.Faults,
	}
	for _, e := range got.Entries[:min(len(got.Entries), admin.MaxStaleShown)] {
		out.Entries = append(out.Entries, admin.StaleEntry{
			Key: e.Key, Cache: e.Server, Shard: e.Shard, Entry: e.Name, AgeMS: e.Age.Milliseconds(), What: e.What,
		})
	}
	return out
}
