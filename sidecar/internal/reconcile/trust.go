package reconcile

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// A server's run_id names its process, not its data. This interleaving leaves the run_id as it is:
//
//  1. Server P has the entry of a row, and so has its replica Q.
//  2. Q is promoted. A write of the row deletes the entry on P.
//  3. P becomes a replica of Q, and the resync brings the entry back.
//  4. P is promoted again, or is read as it is.
//
// Steps 3 and 4 each change master_replid. So a server's entries are read only while it is a master with the replid of
// its generation (cache.Trust); otherwise the CacheReconciler gives it a new generation. A blocked connection, which
// Redis ends at the beginning of step 3, revokes the trust. Every server has one: Q may have been made from a backup,
// or have come and gone between two probes. For a server that is known to have had replicas, trust is also a lease
// that probes renew. A sidecar that reads entries, or has no such connection, asks for the replid in every probe.

// trustLease is how long one probe keeps the trust of a server that has had replicas.
const trustLease = 2 * time.Second

// dataVerdict is what a probe shows of the data on a server.
type dataVerdict uint8

const (
	dataUnknown  dataVerdict = iota // the process that answered is not the one that the topology names
	dataSound                       // the data continues what the generation began with, or the server has none
	dataReplaced                    // the data may have been replaced by an older copy
)

// baseline is the first replid that this sidecar saw for a generation. It stands in where the topology records none.
type baseline struct {
	runID, replID string
	gen           uint64
}

// checkData compares the facts from a probe with c, the server's entry in the topology from before the probe began.
func (b *baseline) checkData(c *topology.Cache, f cache.Facts) dataVerdict {
	switch {
	case c.RunID == "":
		return dataSound
	case c.RunID != f.RunID:
		return dataUnknown
	case b.runID != c.RunID || b.gen != c.Gen:
		*b = baseline{runID: c.RunID, replID: f.ReplID, gen: c.Gen}
		if f.Replica {
			b.replID = "" // matches no master's replid
		}
	}
	if want := c.ReplID; f.Replica || want != "" && f.ReplID != want || want == "" && f.ReplID != b.replID {
		return dataReplaced
	}
	return dataSound
}

// updateTrust grants or revokes a server's trust according to a probe. The caller holds p.mu.
func (p *Prober) updateTrust(r *record, result probe) {
	verdict := r.baseline.checkData(&result.server, result.facts)
	if verdict == dataUnknown {
		return
	}
	r.replicated = r.replicated || result.facts.Replicated
	if r.replacedGen = 0; verdict == dataReplaced {
		r.replacedGen = result.server.Gen
	}
	switch trust := p.Servers.Trust(result.server.Name); {
	case verdict == dataReplaced || r.objection != "" || result.roleChanges != r.roleChanges:
		trust.Revoke()
	case r.replicated:
		trust.Grant(result.began.Add(trustLease))
	default:
		trust.Grant(time.Time{})
	}
}

// roleGuard keeps one Prober.guardRole running for a server. Not safe for concurrent use.
type roleGuard struct {
	run     func(ctx context.Context)
	runID   string // of the process that it was started for
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// follow restarts the guard when the process changes, since its connection would stay with the previous process.
func (g *roleGuard) follow(ctx context.Context, runID string) {
	if runID == g.runID {
		return
	}
	g.stop()
	g.runID = runID
	ctx, g.cancel = context.WithCancel(ctx)
	g.running.Go(func() { g.run(ctx) })
}

func (g *roleGuard) stop() {
	if g.cancel != nil {
		g.cancel()
	}
	g.running.Wait()
}

// guardRole revokes a server's trust whenever its role may have changed, until ctx ends.
func (p *Prober) guardRole(ctx context.Context, server string, r *record) {
	p.setUnguarded(r, false)
	defer p.setUnguarded(r, true)
	for p.Servers.AwaitRoleChange(ctx, server) && ctx.Err() == nil {
		p.mu.Lock()
		r.roleChanges++ // a probe in flight may predate the change, and must not restore the trust
		p.Servers.Trust(server).Revoke()
		p.mu.Unlock()
		_ = wait.Sleep(ctx, ProbeInterval)
	}
}

func (p *Prober) setUnguarded(r *record, is bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.unguarded = is
}

// LimitTrust brings the trust of all servers in line with next, which is about to replace prev (nil at the start). In a
// cluster with shards, a server that is new to this sidecar, or has a new address, is not trusted before its first
// probe.
func LimitTrust(trust func(server string) *cache.Trust, prev, next *topology.Topology) {
	for _, c := range next.Caches {
		trust(c.Name).From(c.Gen)
		known := func(was topology.Cache) bool { return was.Name == c.Name && was.Addr == c.Addr }
		if len(next.Shards) > 0 && (prev == nil || !slices.ContainsFunc(prev.Caches, known)) {
			trust(c.Name).Revoke()
		}
	}
}
