package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type clusterCmd struct {
	Upgrade clusterUpgradeCmd `cmd:"" help:"Raise the cluster format once all sidecars support it. This cannot be undone."`
	Fork    clusterForkCmd    `cmd:"" help:"Make a dump or snapshot of the databases a cluster of its own."`
}

type clusterUpgradeCmd struct {
	Change changeFlags `embed:""`
}

// Run raises the format.
func (c *clusterUpgradeCmd) Run(ctx context.Context, env *environment) error {
	client, changed, err := c.Change.request(ctx, env, admin.Change{Verb: admin.UpgradeCluster})
	if err != nil {
		return err
	}
	progress, err := client.Progress(ctx)
	if err != nil {
		return err
	}
	s := statusOf(progress.Value)
	if c.Change.JSON {
		return encodeJSON(env.stdout, s)
	}
	_, err = fmt.Fprintf(env.stdout, "cluster %s has format %d, epoch %d\n", display.Printable(s.Cluster), s.Format, changed.Epoch)
	return err
}
