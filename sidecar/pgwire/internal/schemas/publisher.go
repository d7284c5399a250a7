package schemas

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/schema"
	"ringside/sidecar/topology"
)

// confirmEvery is how often the other shards' copies are confirmed. For so long after a change it is every round,
// since a migration or ringside itself may be about to change those shards too.
const confirmEvery = 10 * time.Second

// Board is where the home shard's description is published. origin.HomeCatalog is one.
type Board interface {
	Published(shard string) (stamp string, ok bool)
	Publish(ctx context.Context, shard, stamp string, described []byte) error
	Confirm(ctx context.Context, shard, stamp string) error
	Copy(ctx context.Context, shard string) (described []byte, err error)
}

// publisher keeps the home shard's stamp on the Board, and a copy of its description on each other shard.
type publisher struct {
	board   Board
	watcher *schema.Watcher
	log     *slog.Logger

	copiers sync.WaitGroup
	doneIn  atomic.Pointer[string] // the last state in which all shards were brought up to date

	copying   sync.Mutex // held by the goroutine that writes the copies; guards the following
	copied    string     // the stamp that it last had
	epoch     uint64
	changedAt time.Time // of either
	confirmed time.Time
}

// stateOf returns a text that changes with all that can outdate the published stamp or a copy.
func (p *publisher) stateOf(t *topology.Topology) string {
	if p.board == nil || !needsCatalog(t) {
		return ""
	}
	var state []string
	for _, sh := range t.Shards {
		published, _ := p.board.Published(sh.Name)
		state = append(state, sh.Name, published, p.watcher.Polled(sh.Name).Whole)
	}
	return strings.Join(state, " ")
}

// isDone reports whether nothing is left to publish in a state.
func (p *publisher) isDone(state string) bool {
	done := p.doneIn.Load()
	return done != nil && *done == state
}

// publish gives all shards a snapshot that has just been found current. state is that of stateOf before then.
func (p *publisher) publish(ctx context.Context, t *topology.Topology, home *schema.Snapshot, state string) {
	done := true
	if published, _ := p.board.Published(t.Home()); published != home.PublishedStamp() {
		done = p.succeeded(t.Home(), p.board.Publish(ctx, t.Home(), home.PublishedStamp(), nil))
	}
	if !p.copying.TryLock() { // a shard that is slow must not delay the next look
		return
	}
	p.copiers.Go(func() {
		defer p.copying.Unlock()
		if p.keepCopies(ctx, t, home) && done {
			p.doneIn.Store(&state)
		}
	})
}

// keepCopies gives the other shards a description that has just been found current. It reports whether each has
// it now, and has it confirmed.
func (p *publisher) keepCopies(ctx context.Context, t *topology.Topology, home *schema.Snapshot) bool {
	board, now := p.board, time.Now()
	if home.PublishedStamp() != p.copied || t.Epoch != p.epoch {
		p.copied, p.epoch, p.changedAt = home.PublishedStamp(), t.Epoch, now
	}
	confirm := now.Sub(p.changedAt) < confirmEvery || now.Sub(p.confirmed) >= confirmEvery
	if confirm {
		p.confirmed = now
	}
	described := sync.OnceValue(func() []byte {
		encoded, _ := json.Marshal(home.Snapshot) // it was decoded from JSON
		return encoded
	})
	var shards sync.WaitGroup
	var failed atomic.Bool
	write := func(shard string, do func() error) {
		shards.Go(func() {
			if !p.succeeded(shard, do()) {
				failed.Store(true)
			}
		})
	}
	for _, sh := range t.Shards {
		switch stamp, ok := board.Published(sh.Name); {
		case !ok || sh.Name == t.Home():
		case stamp != home.PublishedStamp():
			write(sh.Name, func() error { return board.Publish(ctx, sh.Name, home.PublishedStamp(), described()) })
		case confirm:
			write(sh.Name, func() error { return board.Confirm(ctx, sh.Name, home.PublishedStamp()) })
		}
	}
	shards.Wait()
	return confirm && !failed.Load()
}

// succeeded logs a failure to publish. The next round tries again, and the polls report a shard that is down.
func (p *publisher) succeeded(shard string, err error) bool {
	if err != nil {
		p.log.Debug("publishing the home shard's catalogs", "shard", shard, "error", err)
	}
	return err == nil
}
