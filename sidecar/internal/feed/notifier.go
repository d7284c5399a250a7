package feed

import (
	"context"
	"sync"
	"time"

	"ringside/sidecar/topology"
)

// Notifier broadcasts changes of the topology and of the shards' views. Safe for concurrent use.
type Notifier struct {
	topology *topology.Holder

	mu          sync.Mutex // guards the following
	changed     chan struct{}
	first, last time.Time // of the publications of a topology
}

// Changed returns a channel that is closed at the next change. Take it before reading the state that it guards.
func (n *Notifier) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

// Notify closes the channel of Changed.
func (n *Notifier) Notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// Await waits at most limit for a channel of Changed, and reports whether there was a change.
func Await(ctx context.Context, changed <-chan struct{}, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-changed:
		return true
	case <-ctx.Done():
	case <-timer.C:
	}
	return false
}

// AwaitOther waits at most limit until the current topology is no longer t.
func (n *Notifier) AwaitOther(ctx context.Context, t *topology.Topology, limit time.Duration) {
	deadline := time.Now().Add(limit)
	for {
		changed := n.Changed()
		if n.topology.Current() != t || !Await(ctx, changed, time.Until(deadline)) {
			return
		}
	}
}

// Started returns when the first topology was published, which is when gossip starts; zero before that.
func (n *Notifier) Started() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.first
}

// Published returns when the current topology was published on this sidecar.
func (n *Notifier) Published() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.last
}

// publish makes t the current topology. The caller notifies once the other components have taken it.
func (n *Notifier) publish(t *topology.Topology) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.last = time.Now(); n.first.IsZero() {
		n.first = n.last
	}
	n.topology.Publish(t)
}
