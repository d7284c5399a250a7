package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
)

type flushCmd struct {
	Keyspace string     `arg:"" type:"name" help:"The keyspace's name."`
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
	warn(env, changed)
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = fmt.Fprintf(env.stdout, "keyspace %s is flushed, epoch %d\n", display.Printable(c.Keyspace), changed.Epoch)
	return err
}
