package main

import (
	"cmp"
	"context"
	"fmt"

	"ringside/internal/display"
)

type lookupCmd struct {
	Key      string     `arg:"" help:"The key. Put -- before a key that starts with a hyphen."`
	Database int        `placeholder:"N" help:"The database of the key (default: 0)."`
	Admin    adminFlags `embed:""`
	JSON     bool       `name:"json" help:"Print the result as JSON."`
}

func (c *lookupCmd) Run(ctx context.Context, env *environment) error {
	if err := checkDatabase(c.Database); err != nil {
		return err
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.Lookup(ctx, c.Database, c.Key)
	if c.JSON && answer.JSON != nil {
		return writeJSON(env.stdout, answer.JSON)
	}
	if err != nil {
		return err
	}
	l := answer.Value
	t := display.NewTable("key", display.Printable(c.Key))
	t.Add("keyspace", l.Keyspace)
	if l.Whole {
		t.Add("cache", fmt.Sprintf("%s (whole database %d)", display.Printable(cmp.Or(l.Cache, "none yet")), l.Database))
	} else {
		t.Add("cache", fmt.Sprintf("%s (vnode %d)", display.Printable(l.Cache), l.CacheVnode))
	}
	if l.ShardKey != nil && l.Shard != nil && l.ShardVnode != nil { // the key is a row
		t.Add("shard", fmt.Sprintf("%s (vnode %d)", display.Printable(*l.Shard), *l.ShardVnode))
		t.Add("shard key", *l.ShardKey)
	}
	t.Add("epoch", l.Epoch)
	return display.WriteTables(env.stdout, t)
}
