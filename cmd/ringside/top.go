package main

import (
	"context"
	"time"

	"ringside/internal/top"
)

type topCmd struct {
	Admin adminFlags    `embed:""`
	All   bool          `help:"Ask all living sidecars that this one knows, at the admin addresses that they tell."`
	Every time.Duration `default:"2s" placeholder:"2s" help:"How often to ask (default: 2s)."`
	Once  bool          `help:"Print one view and end, for scripts: the rates of one such interval."`
	JSON  bool          `name:"json" help:"Print each view as one JSON object on a line, instead of drawing it."`
}

// Help is shown by ringside top --help.
func (c *topCmd) Help() string {
	return `Rates are those since the view before. It ends with q or Ctrl-C.`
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
