package main

import (
	"context"
	"time"

	"ringside/cmd/ringside/internal/top"
)

type topCmd struct {
	Admin adminFlags    `embed:""`
	All   bool          `help:"Include every live sidecar whose admin address is reachable."`
	Every time.Duration `default:"2s" placeholder:"2s" help:"Refresh interval (default: 2s)."`
	Once  bool          `help:"Print the rates of one interval and exit."`
	JSON  bool          `name:"json" help:"Print one line of JSON per interval."`
}

// Run shows views until it is told to end.
func (c *topCmd) Run(ctx context.Context, env *environment) error {
	if c.Every < 100*time.Millisecond || c.Every > time.Hour {
		return misusef("--every is %v; allowed are 100ms to 1h", c.Every)
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	return top.Run(ctx, client, top.Options{All: c.All, Every: c.Every, Once: c.Once, JSON: c.JSON}, env.stdout)
}
