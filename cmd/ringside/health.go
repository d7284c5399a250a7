package main

import (
	"bytes"
	"context"
	"fmt"

	"ringside/cmd/ringside/internal/adminclient"
)

type healthCmd struct {
	Ready bool `help:"Check readiness (/readyz) instead of liveness (/healthz)."`
	adminFlags
}

func (c *healthCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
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
