package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/wait"
	"ringside/shard/catalog"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// This file makes up for the checks that a start without the catalog has left out. Until they pass, the sidecar is on
// probation: it does not use the catalog, saves no topology, and uses only the shards that deployment.Probation
// accepts.

const (
	// confirmPause is the mean time between two attempts.
	confirmPause = 600 * time.Millisecond
	// repairWait is how long the other sidecars get to repair a catalog that a restore has set back.
	repairWait = 15 * time.Second
)

// confirmation is the state of a probation. Only Confirm uses it, but for offered.
type confirmation struct {
	substitute
	catalog string // the address of the catalog at the start

	lackedSince time.Time              // since when the catalog has lacked a peer's topology
	offered     atomic.Pointer[[]byte] // the last encoded topology that gossip has brought
}

func (s *Starter) beginProbation(found *substitute, failure error) {
	s.Probation.Begin(found.Offer, found.source == fromDataDir)
	s.Feed.Catalog().Suspend(failure)
	s.unconfirmed.Store(&confirmation{substitute: *found, catalog: deployment.Location(s.Config.Catalog.DSN)})
}

// OnTopology takes a peer's encoded topology. Any goroutine may call it.
func (s *Starter) OnTopology(encoded []byte) {
	if c := s.unconfirmed.Load(); c != nil {
		c.offered.Store(&encoded)
	}
}

// Confirm returns nil when the catalog has shown that it is the cluster's own, or when ctx ends, and at once after a
// start from the catalog. The error is the refusal that the start would have met.
func (s *Starter) Confirm(ctx context.Context) error {
	c := s.unconfirmed.Load()
	if c == nil {
		return nil
	}
	for {
		err := s.checkCatalog(ctx, c)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			return s.endProbation(ctx)
		case !isTransient(err):
			return s.Loaded().At("catalog.dsn", err)
		}
		s.Feed.Catalog().Suspend(err)
		s.followPeers(ctx, c)
		_ = wait.Sleep(ctx, confirmPause/2+rand.N(confirmPause))
	}
}

func (s *Starter) checkCatalog(ctx context.Context, c *confirmation) (verdict error) {
	d, err := deployment.New(s.Loaded())
	if err == nil {
		d.Process = s.Process
		err = d.OnCatalog(ctx, feed.Timeout, func(stored *topology.Topology, lend deployment.Lender) {
			verdict = c.judge(ctx, d, s.Topology.Current(), stored, lend)
		})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", catalog.ErrUnavailable, err)
	}
	return verdict
}

// judge returns nil if a sidecar with topology own may use a catalog that holds stored, which may be nil.
func (c *confirmation) judge(
	ctx context.Context, d *deployment.Deployment, own, stored *topology.Topology, lend deployment.Lender,
) error {
	if stored == nil {
		return nil // a running sidecar reports that, and changes nothing there
	}
	foreign := !own.Identity().SameCluster(stored.Identity())
	reloaded := deployment.Location(d.Config.Catalog.DSN) != c.catalog // a reload has checked the new address
	if foreign || !reloaded {
		err := d.CheckClusterOn(ctx, stored, lend)
		_, isCopy := errors.AsType[*deployment.CopyError](err)
		if err != nil && (!foreign || isCopy || isTransient(err)) {
			return err
		}
	}
	switch {
	case c.source == fromDataDir:
		return nil // feed.Catalog refuses another cluster's catalog, and status reports it
	case foreign:
		return fmt.Errorf("the catalog is that of %v, and this sidecar has started with %s, of %v: name only one cluster's "+
			"servers and seeds", stored.Identity(), c.source, own.Identity())
	case c.source == fromPeers && feed.Lacks(stored, own):
		return c.awaitRepair(stored, own)
	}
	return nil
}

// awaitRepair returns the error for a catalog that lacks a peer's topology. This sidecar must not repair it, since
// nothing shows that the catalog ever held that topology.
func (c *confirmation) awaitRepair(stored, own *topology.Topology) error {
	if c.lackedSince.IsZero() {
		c.lackedSince = time.Now()
	}
	err := fmt.Errorf("the catalog is at epoch %d, and lacks the topology of epoch %d that another sidecar has sent",
		stored.Epoch, own.Epoch)
	if time.Since(c.lackedSince) < repairWait {
		return fmt.Errorf("%w: %w", catalog.ErrUnavailable, err)
	}
	return err
}

// followPeers publishes a later topology of the peers, which may reach the catalog while this sidecar does not. The
// cache servers would otherwise refuse its commands after the next change of the ring.
func (s *Starter) followPeers(ctx context.Context, c *confirmation) {
	encoded, own := c.offered.Swap(nil), s.Topology.Current()
	if encoded == nil || c.source != fromPeers {
		return
	}
	t, err := topology.Decode(*encoded, own)
	if err != nil || t.Epoch <= own.Epoch || !own.Identity().SameCluster(t.Identity()) {
		return
	}
	d, err := deployment.New(s.Loaded())
	if err == nil {
		err = deployment.Offer{Topology: t, Vouched: c.Vouched}.CheckPeers(d.Config, askCaches(ctx, d))
	}
	if err != nil {
		s.Log.Warn("ignoring a topology received by gossip", "epoch", t.Epoch, "error", err)
		return
	}
	s.Feed.Publish(t)
}

// endProbation lets the sidecar use all databases, and records what a start from the catalog does.
func (s *Starter) endProbation(ctx context.Context) error {
	s.unconfirmed.Store(nil)
	s.Probation.End()
	s.Feed.Resume()
	s.Log.Info("the catalog answers again")
	s.Feed.Refresh(ctx)
	s.RecordAddresses(ctx, s.Loaded(), s.Topology.Current())
	return s.registerTables(ctx, s.Loaded())
}
