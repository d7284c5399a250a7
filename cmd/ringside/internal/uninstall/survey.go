package uninstall

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/topologycopy"
	"ringside/sidecar/topology"
)

// closeTimeout bounds closing the connections.
const closeTimeout = 2 * time.Second

// survey holds the connections to a cluster's servers, and makes the plan whose steps use them.
type survey struct {
	d    *deployment.Deployment
	plan Plan

	topology  *topology.Topology    // nil: none is stored
	copy      *deployment.CopyError // nil: the databases are the cluster's own
	catalog   *database             // nil: the configuration has none. It is the first of databases.
	databases []*database
	caches    []*cacheServer
}

func newSurvey(d *deployment.Deployment) *survey { return &survey{d: d, plan: Plan{deployment: d}} }

func (s *survey) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	for _, db := range s.databases {
		_ = db.conn.Close(ctx) // no transaction is open
	}
	for _, c := range s.caches {
		_ = c.client.Close()
	}
}

// run makes the plan, whose places are in the order of invariant U4.
func (s *survey) run(ctx context.Context) {
	saved, _ := s.d.Saved() // a sidecar, too, goes on without a file that it cannot read
	s.topology = saved
	if cfg := s.d.Config; cfg.Catalog.DSN == "" {
		s.topology = topologycopy.Latest(ctx, cfg, deployment.Scope(cfg), s.d.Cache, saved)
	} else if !s.openCatalog(ctx) {
		return
	}
	if s.copy == nil {
		s.openCluster(ctx)
	} else if !s.openCopy(ctx) {
		return
	}
	s.refuseWhileSidecarsRun(ctx)
	for _, c := range s.caches {
		s.planCache(ctx, c)
	}
	for _, db := range slices.Backward(s.databases) {
		s.planDatabase(ctx, db)
	}
	if len(s.plan.Places) > 0 { // else the topology is all that is left of its cluster
		s.refuseUnfinishedWork(ctx)
		s.locateRows(ctx)
		s.locateKeys()
	}
	s.planDataDir(saved)
}

func (s *survey) openCluster(ctx context.Context) {
	s.openShards(ctx)
	if newer := s.newerCopy(); newer != nil { // the catalog was lost, or restored from a backup
		s.topology = newer
		s.openShards(ctx)
	}
	s.openCaches(ctx)
}

// planDataDir plans to remove the saved topology, and the temporary files of saves that were interrupted.
func (s *survey) planDataDir(saved *topology.Topology) {
	dir, file := s.d.Config.DataDir, deployment.TopologyFile(s.d.Config)
	if saved != nil && !saved.Identity().SameCluster(s.topology.Identity()) {
		s.plan.leave("%s: it belongs to %v", file, saved.Identity())
		return
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.plan.refuse("data_dir cannot be read (%v): run the command as the user that ran the sidecar", err)
	}
	var steps []Step
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if temporary, _ := filepath.Match(".topology-*", entry.Name()); entry.IsDir() || path != file && !temporary {
			continue
		}
		steps = append(steps, Step{"the file " + entry.Name(), func(context.Context) error { return os.Remove(path) }})
	}
	const writable = 2 // W_OK
	if err := syscall.Access(dir, writable); err != nil && len(steps) > 0 {
		s.plan.refuse("data_dir %s cannot be changed (%v): run the command as the user that ran the sidecar", dir, err)
	}
	s.plan.add("data_dir "+dir, steps)
}
