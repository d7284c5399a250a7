package bootstrap

import (
	"errors"
	"fmt"

	"ringside/internal/topologycopy"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

// This file finds the first topology on the cache servers, for a sidecar without a catalog.

// takeCopy returns the topology that a search for copies has found, or nil, and keeps the rest for ringError.
func (s *Starter) takeCopy(found topologycopy.Found) *topology.Topology {
	s.found.Store(&found)
	if found.Topology != nil {
		s.Log.Info("starting with the topology of the cache servers", "epoch", found.Topology.Epoch)
	}
	return found.Topology
}

// reportMarker tells the feed if the markers are ahead of t, so that the reconciler overtakes them if no peer has their
// topology. Otherwise only a client's command would tell it, and a sidecar that is not ready gets none.
func (s *Starter) reportMarker(t *topology.Topology) {
	if found := s.found.Load(); found != nil && found.Marker.Cluster == t.ID() {
		s.Feed.OnEpoch(found.Marker.Epoch)
	}
}

// noteMarker gives ringError a marker that the search for copies may have missed.
func (s *Starter) noteMarker(m topology.Marker) {
	if found := s.found.Load(); found != nil && m.Epoch > found.Marker.Epoch {
		s.found.Store(&topologycopy.Found{Marker: m})
	}
}

var (
	errAwaitsRing = errors.New("the cache servers are used by another ring than that of the file, and have no copy of " +
		"it that counts: gossip.join must lead to the cluster's other sidecars")
	errNoRing = errors.New("no cache server of the file can be used, and no sidecar at gossip.join has sent the ring")
)

// ringError says why a starting sidecar without a catalog does not have the ring that the cache servers are used by.
// A ring that is lost is no error, since no waiting brings it back: status reports it.
// Neither is the lack of any cache server for a sidecar without seeds: its server may start after it, in the same pod.
func (s *Starter) ringError() error {
	t, found := s.Topology.Current(), s.found.Load()
	switch {
	case t == nil || found == nil:
		return nil
	case t.Undecided() && found.Marker.Epoch > 0:
		return errAwaitsRing
	case t.Undecided() && len(t.Caches) > 0 && peers.HasSeeds(s.Loaded()):
		return errNoRing
	case t.ID() == found.Marker.Cluster && t.Epoch < found.Marker.Epoch:
		return fmt.Errorf("the cache servers are at epoch %d, and this sidecar still at %d", found.Marker.Epoch, t.Epoch)
	}
	return nil
}
