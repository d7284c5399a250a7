package main

import (
	"bytes"
	"context"
	"fmt"
)

type healthCmd struct {
	Ready bool       `help:"Check readiness (/readyz) instead of liveness (/healthz)."`
	Admin adminFlags `embed:""`
}

func (c *healthCmd) Run(ctx context.Context, env *environment) error {
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	probe := client.Health
	if c.Ready {
		probe = client.Ready
	}
	body, err := probe(ctx)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(env.stdout, "%s\n", bytes.TrimSpace(body))
	return err
}
