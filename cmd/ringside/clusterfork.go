package main

import (
	"context"
	"fmt"

	"ringside/cmd/ringside/internal/fork"
	"ringside/internal/deployment"
	"ringside/sidecar/config"
)

type clusterForkCmd struct {
	Config string `short:"c" required:"" help:"A file that lists the copy's own servers." type:"path" placeholder:"FILE"`
	Yes    bool   `short:"y" help:"Do not ask for confirmation."`
}

// Run prints the plan, asks, and carries the plan out.
func (c *clusterForkCmd) Run(ctx context.Context, env *environment) error {
	cfg, err := config.Load(c.Config, env.getenv)
	if err != nil {
		return err
	}
	quietRedis() // the error names a server that does not answer
	d, err := deployment.New(cfg)
	if err != nil {
		return err
	}
	plan, err := fork.Prepare(ctx, d)
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	fmt.Fprintf(env.stdout, "These databases leave %v, and keep their rows:\n  the catalog (%s)\n",
		plan.Copy.Topology.Identity(), deployment.Location(cfg.Catalog.DSN))
	for _, sh := range plan.Next.Shards {
		fmt.Fprintf(env.stdout, "  shard %s (%s)\n", sh.Name, deployment.Location(cfg.Shard(sh.Name).DSN))
	}
	if !c.Yes {
		if err := askForYes(ctx, env, "Type yes if each of them is a copy: "); err != nil {
			return err
		}
		if plan, err = fork.Prepare(ctx, d); err != nil { // a sidecar may have started meanwhile
			return fmt.Errorf("nothing was changed: %w", err)
		}
	}
	if err := plan.Run(ctx); err != nil {
		return fmt.Errorf("%w\nthe fork is not complete: run the command again to finish it", err)
	}
	fmt.Fprintf(env.stdout, "The copy is now %v. Start its sidecars.\n", plan.Next.Identity())
	for _, note := range plan.Notes {
		fmt.Fprintf(env.stdout, "  %s\n", note)
	}
	return nil
}
