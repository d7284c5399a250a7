package uninstall

import (
	"context"
	"errors"

	"ringside/internal/deployment"
	"ringside/sidecar/topology"
)

// openCopy is openShards and openCaches for a copy of a cluster's databases. The topology has the original's addresses,
// so it opens only servers of the file, and of those only the copy's own. It reports whether the survey can go on.
func (s *survey) openCopy(ctx context.Context) bool {
	cfg := s.d.Config
	s.plan.warn("%s. Only the copy is cleaned. If this is the cluster's own database, do not go on: %s",
		s.copy.Finding(), s.copy.Otherwise())
	if err := s.copy.CheckCatalog(ctx); err != nil {
		s.plan.refuse("%v", err)
		return false
	}
	for _, name := range s.copy.LackingShards() {
		s.plan.leave("shard %s and its rows: the file lists no copy of it", name)
	}
	for _, sh := range cfg.Shards {
		if !s.accept(s.copy.CheckShard(ctx, sh)) {
			continue
		}
		if db, err := s.openDatabase(ctx, deployment.DirectDSN(cfg, topology.Shard{Name: sh.Name})); s.accept(err) {
			db.shards = append(db.shards, sh.Name)
		}
	}
	for _, db := range s.databases {
		db.judge(s.topology)
	}
	for i, state := range s.copy.Caches {
		if !s.accept(s.copy.CheckCache(state)) {
			continue
		}
		name, err := cfg.Caches[i].Name, state.Err
		if err == nil {
			err = s.openCache(ctx, name, state.Addr)
		}
		if err != nil {
			s.plan.refuse("cache server %s cannot be read (%v): start it, or take it out of the file", name, err)
		}
	}
	s.judgeCaches()
	return true
}

// accept reports whether a server has passed its check. The plan leaves one of the original, and refuses for any other
// error.
func (s *survey) accept(err error) bool {
	if errors.Is(err, deployment.ErrOriginal) {
		s.plan.leave("%v", err)
	} else if err != nil {
		s.plan.refuse("%v", err)
	}
	return err == nil
}
