package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
)

type flushCmd struct {
	Keyspace string     `arg:"" type:"name" help:"The keyspace, by its name in the configuration."`
	Admin    adminFlags `embed:""`
	JSON     bool       `name:"json" help:"Print the answer as JSON."`
}

// Help is shown by ringside flush --help.
func (c *flushCmd) Help() string {
	return `Returns after a few seconds, once no sidecar can serve an older copy. It deletes no row and no plain key; ` +
		`the next reads go to the shards. It needs the token of the sidecar: RINGSIDE_TOKEN, or --token.`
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
