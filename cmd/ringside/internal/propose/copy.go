package propose

import (
	"context"
	"errors"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// findCopy notes whether a sidecar with this draft would take the database for a copy of a cluster's.
func (d *draft) findCopy(ctx context.Context) error {
	if d.cluster() == nil {
		return nil
	}
	dep, err := d.deployment()
	if err != nil {
		return err
	}
	// Any other refusal is left to doctor, since the user may still edit the file.
	d.database.copy, _ = errors.AsType[*deployment.CopyError](dep.CheckCluster(ctx, d.cluster()))
	return nil
}

func (d *draft) isCopy() bool { return d.database != nil && d.database.copy != nil }

func (d *draft) warnOfCopy() {
	db := d.database
	d.warnf("%s. No sidecar starts on it before `%s`. If this is the cluster's own database, do not run that: use the "+
		"file that its sidecars have", db.copy.Finding(), d.command("cluster", "fork"))
	rest := each.Filter(db.cluster.Shards, func(sh topology.Shard) bool { return sh.Name != db.shardName() })
	others := each.Map(rest, func(sh topology.Shard) string { return sh.Name })
	if len(others) > 0 {
		d.warnf("the original also has shard %s: first list a copy of each under `shards`", strings.Join(others, " and "))
	}
}
