package bootstrap

import (
	"context"

	"ringside/internal/deployment"
	"ringside/sidecar/topology"
)

// checkCatalog refuses the catalog's topology t if the configuration is that of another cluster. Otherwise it records
// the gossip label, by which later sidecars tell that.
func (s *Starter) checkCatalog(ctx context.Context, t *topology.Topology) error {
	d, err := deployment.New(s.Config)
	if err != nil {
		return err
	}
	if err := d.CheckCluster(ctx, t); err != nil {
		return s.Config.At("catalog.dsn", err)
	}
	if !d.SharesServer(t) {
		return nil // nothing shows that this sidecar's label is the cluster's
	}
	db, err := s.Feed.Catalog().Get(ctx)
	if err == nil {
		err = db.SetLabel(ctx, s.Config.Gossip.Cluster)
	}
	if err != nil { // a role that does not own the catalog serves all the same
		s.Log.Debug("gossip.cluster was not recorded in the catalog", "error", err)
	}
	return nil
}
