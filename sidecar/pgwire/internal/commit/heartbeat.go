package commit

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// slowestHeartbeat is well below the idle limit that origin.FenceBranchSQL sets.
const slowestHeartbeat = time.Second

// heartbeat keeps the servers from ending the branches of a commit while they wait for another shard. So their idle
// limit strikes only if the sidecar has stopped. Within a transaction block, Sync does nothing but restart that timer.
type heartbeat struct {
	branches []*Branch
	writers  []*Branch // excluded from branches
	every    time.Duration
	timer    *evloop.Timer
}

// startHeartbeat does nothing if the commit has one.
func (r *run) startHeartbeat() {
	if r.heartbeat != nil {
		return
	}
	for _, b := range r.Branches {
		b.committing = true
	}
	every := min(cmp.Or(r.cfg.WriteTimeout/3, slowestHeartbeat), slowestHeartbeat)
	r.heartbeat = &heartbeat{branches: slices.Clone(r.Branches), every: every}
	r.heartbeat.timer = r.deps.Runner.AfterFunc(every, r.heartbeat.beat)
}

func (r *run) stopHeartbeat() {
	if r.heartbeat != nil {
		r.heartbeat.timer.Stop()
	}
}

func (h *heartbeat) beat() {
	stranded := h.stranded()
	for _, b := range h.branches {
		switch {
		case b.isIdle() || !b.Quiet():
		case stranded:
			b.Close()
		default:
			b.Sync()
		}
	}
	h.timer.Reset(h.every)
}

// stranded reports whether all writers have ended, one of them on a silent shard. The row service may go on trying to
// reach that shard, and the branches that have only read must not keep their locks for so long.
func (h *heartbeat) stranded() bool {
	return slices.ContainsFunc(h.writers, func(b *Branch) bool { return errors.Is(b.Lost(), sqlpool.ErrSilent) }) &&
		!slices.ContainsFunc(h.writers, func(b *Branch) bool { return !b.isIdle() })
}

// exclude is for a branch whose rows are about to be poisoned. Its idle limit must run, or it could commit after the
// poison has expired.
func (h *heartbeat) exclude(b *Branch) {
	h.branches = slices.DeleteFunc(h.branches, func(other *Branch) bool { return other == b })
	h.writers = append(h.writers, b)
}
