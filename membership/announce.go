package membership

import (
	"context"
	"time"

	"github.com/hashicorp/memberlist"
)

// SetCluster changes the cluster id and the format in this sidecar's meta; at most 16 bytes of the id count. Members
// shows the change at once, and the peers see it soon. Any goroutine may call it, before or during Run; it never
// blocks. Change what Callbacks.Admit answers first, because Gossip then dials its seeds again.
func (g *Gossip) SetCluster(id string, format uint8) {
	id = id[:min(len(id), maxClusterID)]
	g.mu.Lock()
	defer g.mu.Unlock()
	meta := &g.tab.members[g.cfg.Name].meta
	if g.stopped || meta.Cluster == id && meta.Format == format {
		return
	}
	meta.Cluster, meta.Format = id, format
	clear(g.refusals) // they were made by the former meta
	g.changed()
	g.announceNow.Wake()
}

// SetKeyspacesDigest changes Meta.Keyspaces of this sidecar; at most 16 bytes count. Members shows the change at once,
// and the peers see it soon. Any goroutine may call it, before or during Run; it never blocks.
func (g *Gossip) SetKeyspacesDigest(digest string) {
	digest = digest[:min(len(digest), maxKeyspaces)]
	g.mu.Lock()
	defer g.mu.Unlock()
	meta := &g.tab.members[g.cfg.Name].meta
	if g.stopped || meta.Keyspaces == digest {
		return
	}
	meta.Keyspaces = digest
	g.changed()
	g.announceNow.Wake()
}

// announce gives memberlist our meta whenever it has changed, until ctx ends.
func (g *Gossip) announce(ctx context.Context, ml *memberlist.Memberlist) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.announceNow:
		}
		g.mu.Lock()
		wanted, announced := g.tab.ownMeta(), g.announced
		g.mu.Unlock()
		if wanted.Cluster == announced.Cluster && wanted.Format == announced.Format &&
			wanted.Keyspaces == announced.Keyspaces {
			continue
		}
		_ = ml.UpdateNode(time.Nanosecond) // queues its message; the error says that it did not wait
		// Peers that refused the old meta get no broadcast, and memberlist's queue may lose one: joins reach both.
		g.mu.Lock()
		g.joinAnew = true
		g.mu.Unlock()
		// memberlist silently drops an update that one of its own refutations overtakes, so look again.
		g.announceNow.Wake()
	}
}
