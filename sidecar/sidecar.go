package sidecar

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"ringside/cache"
	"ringside/internal/pollrelay"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/balancer"
	"ringside/sidecar/internal/bootstrap"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/internal/failover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/operator"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/pgwire"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// Sidecar is one ringside process. Create it with New, then call Run once.
type Sidecar struct {
	cfg     *config.Config // as at the start, except that Reload adds keyspaces to its Set
	loaded  *loadedConfig  // as last read
	version string
	log     *slog.Logger
	reloads *reloadMetrics

	// The components, in the order in which New builds them.
	topology *topology.Holder
	catalog  *feed.Catalog // nil: none is configured
	servers  *cache.Servers
	cache    *cache.Cache
	relay    *pollrelay.Relay
	fleet    *origin.Fleet
	peers    *peers.Peers
	feed     *feed.Feed
	handover *handover.Carrier
	starter  *bootstrap.Starter
	prober   *reconcile.Prober
	ring     *reconcile.CacheReconciler
	primary  *reconcile.AddressReconciler
	phases   *reconcile.ShardReconciler
	restores *reconcile.RestoreReconciler
	events   *reconcile.EventsKeeper
	near     *reconcile.NearReconciler
	results  *reconcile.ResultsReconciler
	lives    *reconcile.Shortener // nil: there is no SQL port
	placer   *databases.Placer
	follower *rows.Follower
	backlog  *rows.Backlog
	outbox   *rows.Outbox
	resolver *rows.Resolver
	ids      *failover.Sequences
	failover *failover.Monitor
	verifier *rows.Verifier
	proxy    *proxy.Server
	postgres *pgwire.Server // nil: none is configured
	caches   *operator.Caches
	shards   *operator.Shards
	supplier *tables.Supplier
	enroller *tables.Enroller
	tuner    *tables.Tuner
	balancer *balancer.Balancer
	reporter *operator.Reporter
	admin    *admin.Server

	// applying is held while the components are given the shards, so that a reload cannot bring back older ones.
	applying sync.Mutex
	applied  *topology.Topology // guarded by applying: the last one given; nil before the first

	ready    chan struct{}
	stopping atomic.Bool
}

// Ready is closed when the sidecar answers clients.
func (s *Sidecar) Ready() <-chan struct{} { return s.ready }

func (s *Sidecar) isReady() error {
	if s.stopping.Load() {
		return errors.New("stopping: no new clients are taken")
	}
	select {
	case <-s.ready:
		return nil
	default:
		return cmp.Or(s.startError(), errors.New("still starting"))
	}
}

// SetGossipKeys replaces the keys of a running sidecar: the first encrypts, all decrypt. On an error the keys stay as
// they were. Any goroutine may call it.
func (s *Sidecar) SetGossipKeys(secrets []config.Secret) error {
	keys, err := peers.DecodeKeys(secrets)
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	return s.peers.SetKeys(keys)
}
