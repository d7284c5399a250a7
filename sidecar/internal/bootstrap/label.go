package bootstrap

import (
	"context"
	"errors"

	"ringside/internal/deployment"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// loadChecked is loadOrCreate, but refuses a catalog that is a copy, or whose cluster the configuration does not
// describe. Otherwise it records the addresses and the gossip label, by which later sidecars tell that.
func (s *Starter) loadChecked(
	ctx context.Context, d *deployment.Deployment, saved *topology.Topology,
) (*topology.Topology, error) {
	t, err := s.loadOrCreate(ctx, saved)
	if err != nil {
		return nil, s.explainForeign(ctx, d, err)
	}
	db, err := s.Feed.Catalog().Get(ctx)
	if err != nil {
		return nil, err
	}
	switch err := d.CheckClusterOn(ctx, t, db.OnSession); {
	case isTransient(err):
		return nil, err
	case err != nil:
		return nil, s.Config.At("catalog.dsn", err)
	}
	s.RecordAddresses(ctx, s.Config, t)
	if d.SharesServer(t) { // otherwise nothing shows that this sidecar's label is the cluster's
		s.recordLabel(ctx)
	}
	return t, nil
}

// explainForeign returns failure, unless a copy of another cluster has replaced the saved topology's catalog.
func (s *Starter) explainForeign(ctx context.Context, d *deployment.Deployment, failure error) error {
	if s.Feed.Catalog().Foreign().IsZero() {
		return failure
	}
	if t, _ := d.Topology(ctx); t != nil {
		if copied, ok := errors.AsType[*deployment.CopyError](d.CheckCluster(ctx, t)); ok {
			return s.Config.At("catalog.dsn", copied)
		}
	}
	return failure
}

// RecordAddresses notes in the catalog, if there is one, that cfg is a file of t's cluster. t is nil during the start.
func (s *Starter) RecordAddresses(ctx context.Context, cfg *config.Config, t *topology.Topology) {
	if s.Feed.Catalog() == nil || t == nil {
		return
	}
	db, err := s.Feed.Catalog().Get(ctx)
	if err == nil {
		err = deployment.RecordAddresses(ctx, db.OnSession, cfg, t)
	}
	if err != nil { // a role that does not own the catalog serves all the same
		s.Log.Debug("the file's addresses were not recorded in the catalog", "error", err)
	}
}

func (s *Starter) recordLabel(ctx context.Context) {
	db, err := s.Feed.Catalog().Get(ctx)
	if err == nil {
		err = db.SetLabel(ctx, s.Config.Gossip.Cluster)
	}
	if err != nil { // as in RecordAddresses
		s.Log.Debug("gossip.cluster was not recorded in the catalog", "error", err)
	}
}
