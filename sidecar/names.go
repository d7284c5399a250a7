package sidecar

import (
	"context"

	"ringside/internal/deployment"
	"ringside/internal/dial"
	"ringside/sidecar/topology"
)

// preloadNames looks up the names of all servers and seeds at once. The steps of the start allow less time than a slow
// name server takes, and would conclude that the servers are down. t may be nil.
func (s *Sidecar) preloadNames(ctx context.Context, t *topology.Topology) {
	hosts := deployment.Hosts(s.cfg, t)
	for _, seed := range s.cfg.Gossip.Join {
		hosts = append(hosts, dial.Host(seed))
	}
	_ = dial.Preload(ctx, hosts...) // if ctx has ended, so does the next step
}
