package operator

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"ringside/internal/keyplace"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Adopter runs `ringside cache adopt` on the sidecar that received the command. If that sidecar stops, the topology
// stays Unadopted, and the operator has to repeat the command.
type Adopter struct {
	adopt     func(ctx context.Context, flush bool, report func(handover.Adoption)) (handover.Adoption, error)
	handovers func() []handover.Progress
	topology  *topology.Holder
	feed      *feed.Feed
	log       *slog.Logger
	requests  chan bool // the flush flag of a request; buffered for the one that begin admits

	mu   sync.Mutex // guards last
	last *admin.Adoption
}

// NewAdopter returns an idle Adopter.
func NewAdopter(held *topology.Holder, f *feed.Feed, carrier *handover.Carrier, log *slog.Logger) *Adopter {
	return &Adopter{
		adopt: carrier.Adopt, handovers: carrier.Progress, topology: held, feed: f, log: log,
		requests: make(chan bool, 1),
	}
}

// running reports whether an adoption is under way here.
func (a *Adopter) running() bool {
	last := a.progress()
	return last != nil && !last.Done
}

// begin asks Run to start an adoption. The topology must be Unadopted.
func (a *Adopter) begin(flush bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last != nil && !a.last.Done {
		return errAdopting
	}
	a.last = &admin.Adoption{}
	a.requests <- flush
	return nil
}

var errAdopting = &topology.Refusal{Reason: "keys are being adopted already: /changes says how far it is"}

// progress returns the state of this sidecar's last adoption, or nil.
func (a *Adopter) progress() *admin.Adoption {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

func (a *Adopter) setProgress(state handover.Adoption, done bool, err error) {
	p := &admin.Adoption{Done: done, Seen: state.Seen, Carried: state.Carried, Deleted: state.Deleted, Left: []admin.Strays{}}
	for _, server := range slices.Sorted(maps.Keys(state.Left)) {
		left := state.Left[server]
		p.Left = append(p.Left, admin.Strays{Server: server, Count: left.Count, Names: left.Names})
	}
	if err != nil {
		p.Fault = err.Error()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last = p
}

// Run carries out the requested adoptions until ctx ends.
func (a *Adopter) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case flush := <-a.requests:
			result, err := a.carryOut(ctx, flush)
			if a.setProgress(result, true, err); err != nil {
				a.log.Warn("keys were not all adopted, and none is lost: run `ringside cache adopt` again",
					"carried", result.Carried, "error", err)
				continue
			}
			a.log.Info("keys were adopted", "carried", result.Carried, "deleted", result.Deleted)
			for server, left := range result.Left {
				a.log.Warn("keys are on two cache servers, and are left alone",
					"server", server, "keys", left.Count, "names", left.Names)
			}
		}
	}
}

// carryOut does one adoption.
func (a *Adopter) carryOut(ctx context.Context, flush bool) (handover.Adoption, error) {
	pooled := keyplace.PoolOf(a.topology.Current()) != nil
	result, err := a.adopt(ctx, flush, func(state handover.Adoption) { a.setProgress(state, false, nil) })
	switch {
	case err != nil:
		return result, err
	case pooled:
		return a.leavePool(ctx, result)
	}
	return result, a.end(ctx, result.Left)
}

// end commits the end of the adoption, with the stray keys that are left on each server.
func (a *Adopter) end(ctx context.Context, left map[string]topology.Strays) error {
	_, err := a.feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.EndAdoption(t, left)
	})
	return err
}
