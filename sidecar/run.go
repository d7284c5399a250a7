package sidecar

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
)

// drainTimeout is how long a stopping sidecar lets clients have their replies.
const drainTimeout = 10 * time.Second

// Run serves until ctx ends and then stops gracefully. The error says why the sidecar could not start or go on; a stop
// that ctx asked for is no error.
func (s *Sidecar) Run(ctx context.Context) error {
	defer s.closeClients()
	// The background work has to outlive the clients, so it has a context of its own.
	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	group, background := errgroup.WithContext(background)
	start := func(run func(context.Context) error) { group.Go(func() error { return run(background) }) }

	start(s.admin.Run)                          // first, so that a readiness probe can see how far the start is
	starting, giveUp := context.WithCancel(ctx) // the start may wait without end, but not without the admin port
	defer giveUp()
	defer context.AfterFunc(background, giveUp)()
	s.preloadNames(starting, nil)
	t, err := s.starter.Start(starting)
	if err == nil {
		s.preloadNames(starting, t)
	}
	preparing, prepared := s.starter.Patience(starting)
	defer prepared()
	if err == nil {
		s.backlog.Begin(t)
		start(s.fleet.Run)
		start(s.resolver.Run) // an orphan's locks could hold up the set-up
		err = s.starter.SetUpShards(preparing, t)
	}
	if err != nil {
		interrupted := starting.Err() != nil
		stop()
		ended := group.Wait()
		if interrupted {
			return ended // asked to stop during the start, or a component has failed
		}
		return errors.Join(err, ended)
	}
	start(s.starter.Confirm)
	start(s.peers.Run)
	start(s.feed.Run)
	start(s.phases.Run)
	start(s.restores.Run)
	start(s.prober.Run)
	start(s.ring.Run)
	start(s.primary.Run)
	start(s.events.Run)
	start(s.near.Run)
	start(s.results.Run)
	start(s.placer.Run)
	start(s.handover.Run)
	start(s.reporter.Forecast.Run)
	start(s.caches.Adopter.Run)
	start(s.follower.Run)
	start(s.backlog.Run)
	start(s.shards.Run)
	start(s.tuner.Run)
	start(s.balancer.Run)
	start(s.outbox.Run)
	start(s.enroller.Run)
	start(s.ids.Run)
	start(s.failover.Run)
	start(func(ctx context.Context) error { return s.verifier.Run(ctx, s.cfg.VerifyRate, s.peers.Polls) })
	s.starter.AwaitCluster(preparing, t)
	start(s.proxy.Run)
	if s.postgres != nil {
		s.supplier.Now(preparing)
		start(s.postgres.Run)
		start(s.lives.Run)
	}
	start(s.supplier.Run)
	start(s.announceReady)

	select {
	case <-ctx.Done():
		s.drain(context.WithoutCancel(ctx))
	case <-background.Done(): // a component has failed
	}
	stop()
	return group.Wait()
}

func (s *Sidecar) announceReady(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.proxy.Ready():
	}
	log := s.log.With("redis", s.proxy.Addr())
	if s.postgres != nil {
		select {
		case <-ctx.Done():
			return nil
		case <-s.postgres.Ready():
		}
		log = log.With("postgres", s.postgres.Addr())
	}
	if s.awaitStart(ctx) != nil {
		return nil // asked to stop
	}
	close(s.ready)
	log.Info("ready", "admin", s.admin.Addr(), "gossip", s.cfg.Gossip.Listen, "name", s.cfg.Name)
	return nil
}

// drain refuses new clients and waits for the requests under way.
func (s *Sidecar) drain(ctx context.Context) {
	s.stopping.Store(true)
	s.log.Info("stopping: refusing new clients and finishing pending requests")
	s.prober.Withdraw()
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	var sql errgroup.Group
	if s.postgres != nil {
		sql.Go(func() error { return s.postgres.Drain(ctx) })
	}
	if err := errors.Join(s.proxy.Drain(ctx), sql.Wait()); err != nil {
		s.log.Warn("stopped before all pending requests had finished", "error", err)
	}
}

// closeClients closes the connections to all servers, after every component that uses them has ended.
func (s *Sidecar) closeClients() {
	s.relay.Close()
	s.cache.Close()
	s.handover.Close()
	if err := s.servers.Close(); err != nil {
		s.log.Warn("closing the connections to cache servers", "error", err)
	}
	s.fleet.Close()
	if s.catalog != nil {
		s.catalog.Close()
	}
}
