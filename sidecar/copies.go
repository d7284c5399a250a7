package sidecar

import (
	"ringside/internal/topologycopy"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
)

// wireCopies builds what reads and writes the copies of the topology on the cache servers. Both are nil in a cluster
// with a catalog.
func (s *Sidecar) wireCopies(inbox *feed.Inbox, health *reconcile.Health) (*topologycopy.Finder, *topologycopy.Keeper) {
	if s.catalog != nil {
		return nil, nil
	}
	finder := &topologycopy.Finder{
		Open: topologycopy.OpenWith(s.servers, s.loaded.serverConfig), Config: s.loaded.current,
		Scope: feed.Scope(s.cfg), Log: s.log,
	}
	return finder, topologycopy.NewKeeper(topologycopy.KeeperDeps{
		Finder: finder, Topology: s.topology, Changed: inbox.Changed, Polls: s.peers.Polls, OnLater: inbox.OnEpoch,
		Silent: func(server string) bool {
			status := health.Statuses()[server]
			return status.Fault != "" && !status.Usable
		},
	})
}
