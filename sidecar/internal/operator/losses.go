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

// Losses records the hand-overs that were abandoned because their source was gone before all keys were migrated. The
// topology does not always keep that, and the operator behind the change has to be told. The zero value is
// empty. Safe for concurrent use.
type Losses struct {
	mu   sync.Mutex // guards the following
	kept []admin.Loss
}

// maxLosses is how many of the newest losses are kept.
const maxLosses = 16

// Note records the losses between topology was, which is nil at the start, and its successor is. progress is the state
// of the hand-overs of was.
func (l *Losses) Note(was, is *topology.Topology, progress []handover.Progress, log *slog.Logger) {
	if was == nil {
		return
	}
	var found []admin.Loss
	completed := reconcile.Completed(was, progress)
	for _, h := range topology.LostHandovers(was, is) {
		// Format 2 records the loss of a source that was given up, but not of one that came back empty.
		at := is.CacheIndex(h.From)
		recorded := is.Format() > topology.Format1 && (at < 0 || is.Caches[at].RunID == "")
		if !recorded && !slices.Contains(completed, h) {
			found = append(found, admin.Loss{From: h.From, Since: h.Since, Epoch: is.Epoch})
		}
	}
	for _, loss := range is.Losses() {
		if !slices.Contains(was.Losses(), loss) {
			found = append(found, admin.Loss(loss))
		}
	}
	for _, loss := range found {
		if l.add(loss); loss.GivenUp() {
			log.Warn("a cache server was given up with its whole databases: their keys are lost",
				"server", loss.From, "databases", was.DatabasesOn(loss.From), "epoch", loss.Epoch)
		} else if loss.Keys == 0 {
			log.Warn("a cache server went down before all its plain keys were carried over: those are lost",
				"server", loss.From, "since", loss.Since, "epoch", loss.Epoch)
		}
	}
}

func (l *Losses) add(loss admin.Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, loss)
	l.kept = slices.Clone(l.kept[max(0, len(l.kept)-maxLosses):])
}

// list returns the losses, oldest first.
func (l *Losses) list() []admin.Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.kept)
}
