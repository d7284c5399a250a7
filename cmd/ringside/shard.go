package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type shardCmd struct {
	Add    shardAddCmd    `cmd:"" help:"Add a PostgreSQL database as an empty shard."`
	Weight shardWeightCmd `cmd:"" help:"Set the share of rows that the next move gives a shard."`
	Set    shardSetCmd    `cmd:"" help:"Change a shard's connection budget."`
	Remove shardRemoveCmd `cmd:"" help:"Remove a shard that has weight 0 and owns no rows."`
	Attach shardAttachCmd `cmd:"" help:"Make a keyspace's table movable by adding a column. Prefer ringside table shard."`
}

type shardWeightCmd struct {
	Name   string      `arg:"" type:"name" help:"The shard."`
	Weight int64       `arg:"" help:"The new weight. With 0 the next move drains the shard."`
	Change changeFlags `embed:""`
}

// Run gives the shard its weight.
func (c *shardWeightCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		return client.SetShardWeight(ctx, c.Name, c.Weight)
	})
}

type shardSetCmd struct {
	Name           string      `arg:"" type:"name" help:"The shard."`
	MaxConnections int64       `required:"" placeholder:"N" help:"Connection budget, for all sidecars together."`
	Change         changeFlags `embed:""`
}

// Run changes the shard's budget. With --wait it returns when every live sidecar acts by it.
func (c *shardSetCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		answer, err := client.SetShard(ctx, admin.ShardSettings{Name: c.Name, MaxConnections: c.MaxConnections})
		if err == nil && c.Change.Wait {
			err = client.AwaitSidecars(ctx, answer.Value.Epoch, c.Change.WaitLimit)
		}
		return answer, err
	})
}

type shardRemoveCmd struct {
	Name  string     `arg:"" type:"name" help:"The shard."`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the result as JSON."`
}

// Run removes the shard. Its database stays as it is, but for the replication slot.
func (c *shardRemoveCmd) Run(ctx context.Context, env *environment) error {
	f := changeFlags{Admin: c.Admin, JSON: c.JSON}
	return f.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		return client.RemoveShard(ctx, c.Name)
	})
}

type shardChanged = adminclient.Answer[admin.Changed]

// shard makes a change of one shard, waits for it if asked to, and prints the result.
func (f *changeFlags) shard(
	ctx context.Context, env *environment, name string, change func(*adminclient.Client) (shardChanged, error),
) error {
	if name == "" {
		return misusef("NAME is empty")
	}
	client, err := f.client(env)
	if err != nil {
		return err
	}
	answer, err := change(client)
	if err != nil {
		return err
	}
	changed := answer.Value
	warn(env, changed.Warning)
	if f.Wait {
		if err := client.AwaitShard(ctx, name, changed.Epoch, f.WaitLimit); err != nil {
			return err
		}
	}
	if f.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = fmt.Fprintf(env.stdout, "shard %s is %s, epoch %d\n", display.Printable(name), display.Printable(changed.State), changed.Epoch)
	return err
}

type shardAttachCmd struct {
	Table string `arg:"" help:"The table, as named in the keyspace. The first run locks and rewrites it."`
	queryFlags
}

// Run attaches the table on every shard. It may be repeated.
func (c *shardAttachCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.AttachTable(ctx, c.Table)
	if err != nil {
		return err
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = fmt.Fprintf(env.stdout, "table %s is attached on %s\n", display.Printable(c.Table), display.Printable(strings.Join(answer.Value.Shards, ", ")))
	return err
}
