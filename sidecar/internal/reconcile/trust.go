package reconcile

import (
	"context"
	"sync"
	"time"

	"ringside/cache"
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
// its generation (cache.Trust), and the life cycle gives it a new generation otherwise. A blocked connection, which
// Redis ends at the beginning of step 3, revokes the trust. Every server has one: Q may have been made from a backup,
// or have come and gone between two probes. For a server that is known to have had replicas, trust is also a lease
// that probes renew.

// trustLease is for how long a probe vouches for a server that has had replicas.
const trustLease = 2 * time.Second

// dataVerdict is what a probe shows of the data on a server.
type dataVerdict uint8

const (
	dataUnknown  dataVerdict = iota // another process has answered than the one that the topology names
	dataSound                       // it is what the generation began with, or no generation counts there
	dataReplaced                    // it may be older
)

// baseline is the replid that a sidecar has seen first for a generation. It stands in where the topology has none.
type baseline struct {
	runID, replID string
	gen           uint64
}

// judgeData compares what a probe has learned with c, the server as the topology had it before the probe began.
func (b *baseline) judgeData(c *topology.Cache, f cache.Facts) dataVerdict {
	switch {
	case c.RunID == "":
		return dataSound
	case c.RunID != f.RunID:
		return dataUnknown
	case b.runID != c.RunID || b.gen != c.Gen:
		*b = baseline{runID: c.RunID, replID: f.ReplID, gen: c.Gen}
		if f.Replica {
			b.replID = "" // no master has that
		}
	}
	if want := c.ReplID; f.Replica || want != "" && f.ReplID != want || want == "" && f.ReplID != b.replID {
		return dataReplaced
	}
	return dataSound
}

// vouch grants or revokes a server's trust by a probe. Called with mu held.
func (p *Prober) updateTrust(r *record, each probe) {
	verdict := r.baseline.judgeData(&each.server, each.facts)
	if verdict == dataUnknown {
		return
	}
	r.replicated = r.replicated || each.facts.Replicated
	if r.replacedGen = 0; verdict == dataReplaced {
		r.replacedGen = each.server.Gen
	}
	switch trust := p.Servers.Trust(each.server.Name); {
	case verdict == dataReplaced || r.objection != "" || each.alarms != r.alarms:
		trust.Revoke()
	case r.replicated:
		trust.Grant(each.began.Add(trustLease))
	default:
		trust.Grant(time.Time{})
	}
}

// roleGuard runs one prober.guardRole for a server. It is for one goroutine.
type roleGuard struct {
	run     func(ctx context.Context)
	runID   string // of the process that it was started for
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// follow starts the guard anew for each process: its connection would stay with the one that the address led to before.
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
	for p.Servers.AwaitRoleChange(ctx, server) && ctx.Err() == nil {
		p.mu.Lock()
		r.alarms++ // a probe that is under way may be older than this
		p.Servers.Trust(server).Revoke()
		p.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(ProbeInterval):
		}
	}
}

// limitTrust brings the trust of all servers in line with next, which is about to be published after was (nil: none).
// A server that is new to this sidecar has none before its first probe.
func LimitTrust(trust func(server string) *cache.Trust, was, next *topology.Topology) {
	for _, c := range next.Caches {
		trust(c.Name).From(c.Gen)
		if len(next.Shards) > 0 && (was == nil || was.CacheIndex(c.Name) < 0) {
			trust(c.Name).Revoke()
		}
	}
}
