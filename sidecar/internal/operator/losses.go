package operator

import (
	"log/slog"
	"slices"
	"sync"

	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// losses remembers the hand-overs that were given up because their server was gone before all had been carried. Nothing in the topology says so later,
// and whoever asked for the change is to be told. The zero value is empty; it is safe for concurrent use.
type Losses struct {
	mu   sync.Mutex // guards the following
	kept []admin.Loss
}

// keptLosses is how many are kept, the newest ones.
const keptLosses = 16

// note compares the topology that was acted by, nil if there was none, with the one that takes its place. driven is how far the hand-overs of was are.
func (l *Losses) Note(was, is *topology.Topology, driven []handover.Progress, log *slog.Logger) {
	if was == nil {
		return
	}
	var found []admin.Loss
	carried := reconcile.Completed(was, driven)
	for _, h := range topology.LostHandovers(was, is) {
		// Format 2 records the loss of a source that was given up. That of one which came back empty shows only here.
		at := is.CacheIndex(h.From)
		recorded := is.Format() > topology.Format1 && (at < 0 || is.Caches[at].RunID == "")
		if !recorded && !slices.Contains(carried, h) {
			found = append(found, admin.Loss{From: h.From, Since: h.Since, Epoch: is.Epoch})
		}
	}
	for _, loss := range is.Losses() {
		if !slices.Contains(was.Losses(), loss) {
			found = append(found, admin.Loss(loss))
		}
	}
	for _, loss := range found {
		if l.add(loss); loss.Keys == 0 {
			log.Warn("a cache server went down before all its plain keys were carried over: those are lost",
				"server", loss.From, "since", loss.Since, "epoch", loss.Epoch)
		}
	}
}

func (l *Losses) add(loss admin.Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, loss)
	l.kept = slices.Clone(l.kept[max(0, len(l.kept)-keptLosses):])
}

// list returns them, the oldest first.
func (l *Losses) list() []admin.Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.kept)
}
