package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/wait"
	"ringside/shard/catalog"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file finds the first topology of a sidecar with a catalog, however long that takes.

const (
	// The pause between two attempts lies between these, before jitter.
	firstRetry, lastRetry = 500 * time.Millisecond, time.Second
	// busyTries is how often a catalog may refuse a session before other sources are asked.
	busyTries = 2
)

// awaitTopology asks the catalog until it answers. From its first failure on, a fallback searches beside it, and the
// first topology that either finds counts. saved may be nil.
func (s *Starter) awaitTopology(ctx context.Context, saved *topology.Topology) (*topology.Topology, error) {
	var searching sync.WaitGroup
	defer searching.Wait()
	search, stop := context.WithCancel(ctx)
	defer stop()
	var found *substitute // written before searching ends
	startFallback := sync.OnceFunc(func() {
		s.leaveTurn()
		f := &fallback{saved: saved, config: s.Loaded, obstacle: &s.obstacle, log: s.Log}
		searching.Go(func() {
			found = f.search(search)
			stop()
		})
	})

	s.endTurn = s.awaitTurn(ctx)
	var failure error
	for tries := 1; search.Err() == nil; tries++ {
		t, err := s.askCatalog(search, saved)
		switch {
		case err == nil:
			return t, nil
		case search.Err() != nil:
			continue
		case isFinal(err, saved):
			return nil, s.locateError(err)
		}
		failure = err
		s.obstacle.noteCatalog(err, s.Log)
		// A server that answers that it is full, or starting, is probably a shard's too, and gets no further sessions.
		answered := catalog.IsBusy(err) && !errors.Is(err, context.DeadlineExceeded)
		if saved != nil || !answered || tries > busyTries {
			startFallback()
		}
		pause(search, tries)
	}
	searching.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	s.Log.Warn("the catalog is unavailable: starting with "+string(found.source),
		"epoch", found.Topology.Epoch, "error", failure)
	s.beginProbation(found, failure)
	return found.Topology, nil
}

// pause waits after so many failed attempts, or until ctx ends.
func pause(ctx context.Context, failures int) {
	mean := wait.BackoffAfter(failures, firstRetry, lastRetry)
	_ = wait.Sleep(ctx, mean/2+rand.N(mean))
}

// askCatalog is one attempt, with the configuration as last loaded: a reload may have brought another password.
func (s *Starter) askCatalog(ctx context.Context, saved *topology.Topology) (*topology.Topology, error) {
	for {
		s.Config = s.Loaded()
		d, err := deployment.New(s.Config)
		if err != nil {
			return nil, err
		}
		t, err := s.loadChecked(ctx, d, saved)
		if s.Loaded() == s.Config { // otherwise the answer may be about another database
			return t, err
		}
	}
}

// isTransient reports whether a server has failed or refused, which can end without a change of the file.
func isTransient(err error) bool {
	return errors.Is(err, catalog.ErrUnavailable) || deployment.IsServerError(err)
}

// isFinal reports whether a failure of askCatalog ends the start. A sidecar with a saved topology knows its cluster, so
// it outlasts a catalog that is empty, unreadable or another cluster's, as a running sidecar does. Pure.
func isFinal(err error, saved *topology.Topology) bool {
	if _, invalid := errors.AsType[config.Errors](err); invalid {
		return true
	}
	if foreign, ok := errors.AsType[*foreignShardError](err); ok {
		return saved == nil || saved.ID() != foreign.cluster.ID
	}
	return saved == nil && !isTransient(err)
}

// locateError returns a final error with the line of the configuration that causes it.
func (s *Starter) locateError(err error) error {
	if _, located := errors.AsType[config.Errors](err); located {
		return err
	}
	if foreign, ok := errors.AsType[*foreignShardError](err); ok {
		return s.Config.At(s.shardPath(foreign.shard), foreign)
	}
	return s.Config.At("catalog.dsn", fmt.Errorf("the catalog cannot be used: %w", err))
}
