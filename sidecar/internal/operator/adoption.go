package operator

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// adopter carries out `ringside cache adopt` on the sidecar that was asked. If that one stops, the topology stays
// Unadopted, and the command is given again.
type Adopter struct {
	adopt    func(ctx context.Context, flush bool, report func(handover.Adoption)) (handover.Adoption, error)
	topology *topology.Holder
	feed     *feed.Feed
	log      *slog.Logger
	requests chan bool // whether to flush; it has room for the one order that begin lets through

	mu   sync.Mutex // guards last
	last *admin.Adoption
}

// NewAdopter returns an idle Adopter.
func NewAdopter(held *topology.Holder, f *feed.Feed, carrier *handover.Carrier, log *slog.Logger) *Adopter {
	return &Adopter{adopt: carrier.Adopt, topology: held, feed: f, log: log, requests: make(chan bool, 1)}
}

// running reports whether an adoption is under way here.
func (a *Adopter) running() bool {
	last := a.progress()
	return last != nil && !last.Done
}

// begin has run start an adoption. The topology must be Unadopted.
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

// progress returns the last adoption of this sidecar; nil: there was none.
func (a *Adopter) progress() *admin.Adoption {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

func (a *Adopter) show(so handover.Adoption, done bool, err error) {
	shown := &admin.Adoption{Done: done, Seen: so.Seen, Carried: so.Carried, Deleted: so.Deleted, Left: []admin.Strays{}}
	for _, server := range slices.Sorted(maps.Keys(so.Left)) {
		shown.Left = append(shown.Left, admin.Strays{Server: server, Count: so.Left[server].Count, Names: so.Left[server].Names})
	}
	if err != nil {
		shown.Fault = err.Error()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last = shown
}

// run carries out the orders until ctx ends.
func (a *Adopter) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case flush := <-a.requests:
			result, err := a.adopt(ctx, flush, func(so handover.Adoption) { a.show(so, false, nil) })
			if err == nil {
				err = a.end(ctx, result.Left)
			}
			if a.show(result, true, err); err != nil {
				a.log.Warn("keys were not all adopted, and none is lost: run `ringside cache adopt` again", "carried", result.Carried, "error", err)
				continue
			}
			a.log.Info("keys were adopted", "carried", result.Carried, "deleted", result.Deleted)
			for server, left := range result.Left {
				a.log.Warn("keys are on two cache servers, and are left alone", "server", server, "keys", left.Count, "names", left.Names)
			}
		}
	}
}

func (a *Adopter) end(ctx context.Context, left map[string]topology.Strays) error {
	for range feed.CommitTries {
		t := a.topology.Current()
		next, err := topology.EndAdoption(t, left)
		if err == nil && next != t {
			err = a.feed.Commit(ctx, t, next)
		}
		if !errors.Is(err, catalog.ErrConflict) {
			return err
		}
	}
	return catalog.ErrConflict
}
