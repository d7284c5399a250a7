package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/restorepoint"
	"ringside/sidecar/topology"
)

// RestorePoint implements admin.Deps.RestorePoint.
func (s *Shards) RestorePoint(ctx context.Context, name string) (admin.RestorePoint, error) {
	if err := restorepoint.CheckName(name); err != nil {
		return admin.RestorePoint{}, &admin.BadChangeError{Reason: err.Error()}
	}
	if err := s.requireShards(); err != nil {
		return admin.RestorePoint{}, err
	}
	s.feed.Refresh(ctx)
	t := s.topology.Current()
	var databases []restorepoint.Database
	for _, sh := range t.Shards {
		at := len(databases)
		if sh.Name == t.Home() {
			at = 0
		}
		databases = slices.Insert(databases, at, restorepoint.Database{Shard: sh.Name, DSN: s.DSN(sh)})
	}
	if len(databases) == 0 {
		return admin.RestorePoint{}, &topology.Refusal{Reason: "the cluster has no shards"}
	}
	points, err := restorepoint.Create(ctx, restorepoint.Cluster{
		Databases: append(databases, restorepoint.Database{DSN: string(s.Caches.Config.Catalog.DSN)}),
		Owns:      s.OwnsShard,
		AtRest:    func(ctx context.Context) error { return s.requireRestSince(ctx, t) },
	}, name)
	if _, refused := errors.AsType[restorepoint.Refusal](err); refused {
		err = &topology.Refusal{Reason: err.Error()}
	}
	answer := admin.RestorePoint{Name: name}
	for _, p := range points {
		server := admin.RestorePointServer{Shards: []string{}, LSN: p.LSN, WALFile: p.WALFile, Archived: p.Archived}
		for _, d := range p.Databases {
			if d.Shard == "" {
				server.Catalog = true
			} else {
				server.Shards = append(server.Shards, d.Shard)
			}
		}
		answer.Servers = append(answer.Servers, server)
	}
	return answer, err
}

// requireRestSince refuses unless no rows are changing shards, and none have since topology was.
func (s *Shards) requireRestSince(ctx context.Context, was *topology.Topology) error {
	var moving bool
	var now *topology.Topology
	db, err := s.feed.Catalog().Get(ctx)
	if err == nil {
		moving, err = db.AnyOpen(ctx)
	}
	if err == nil { // afterwards, so that it shows a move which has just ended
		now, err = s.feed.Catalog().Stored(ctx, was)
	}
	if err != nil {
		return fmt.Errorf("the catalog cannot be asked: bring it back, since a restore point needs it: %w", err)
	}
	return checkRest(was, now, moving)
}

// checkRest is the decision of requireRestSince.
func checkRest(was, now *topology.Topology, moving bool) error {
	if moving {
		return restorepoint.Refusal("a move is under way: wait until `ringside move status` shows its end, or cancel it")
	}
	changed := !slices.Equal(was.ShardTable(), now.ShardTable()) || !slices.Equal(was.Overrides, now.Overrides) ||
		!slices.EqualFunc(was.Shards, now.Shards, func(a, b topology.Shard) bool { return a.Name == b.Name })
	for _, table := range now.Tables() {
		if table.Step != "" {
			return restorepoint.Refusal(fmt.Sprintf(
				"table %s is being changed: wait until `ringside table list` shows the end of that", table.Name))
		}
		changed = changed || table.Begun > was.Epoch
	}
	if changed {
		return errors.New("the shards or tables have changed meanwhile")
	}
	return nil
}
