package sidecar

import (
	"context"
	"sync"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/dial"
	"ringside/sidecar/topology"
)

// databaseNameWait is how much longer than the other names those of the databases are waited for.
const databaseNameWait = 250 * time.Millisecond

// preloadNames looks up the names of all servers and seeds at once. The steps of the start allow less time than a slow
// name server takes, and would conclude that the servers are down. A database whose name alone gets no answer is down
// for all purposes, and every step that needs it is repeated. t may be nil.
func (s *Sidecar) preloadNames(ctx context.Context, t *topology.Topology) {
	others, databases := deployment.HostsByKind(s.cfg, t)
	for _, seed := range s.cfg.Gossip.Join {
		others = append(others, dial.Host(seed))
	}
	var looking sync.WaitGroup
	defer looking.Wait()
	bounded, cancel := context.WithCancel(ctx)
	looking.Go(func() { _ = dial.Preload(bounded, databases...) })
	_ = dial.Preload(ctx, others...) // if ctx has ended, so does the next step
	time.AfterFunc(databaseNameWait, cancel)
}
