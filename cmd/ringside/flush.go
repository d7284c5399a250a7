package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type flushCmd struct {
	Keyspace string     `arg:"" type:"name" help:"The name of a keyspace, or of a cached table."`
	Admin    adminFlags `embed:""`
	JSON     bool       `name:"json" help:"Print the result as JSON."`
}

// Run flushes the keyspace.
func (c *flushCmd) Run(ctx context.Context, env *environment) error {
	if c.Keyspace == "" {
		return misusef("KEYSPACE is empty")
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.Flush(ctx, c.Keyspace)
	if err != nil {
		return err
	}
	changed := answer.Value
	warn(env, changed.Warning)
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	if changed.State == admin.ResultsFlushed {
		_, err = fmt.Fprintf(env.stdout, "all cached results are flushed, epoch %d\n", changed.Epoch)
		return err
	}
	_, err = fmt.Fprintf(env.stdout, "keyspace %s is flushed, epoch %d\n", display.Printable(c.Keyspace), changed.Epoch)
	return err
}
