package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/internal/schemacopy"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
)

type shardCmd struct {
	Add    shardAddCmd    `cmd:"" help:"Let a PostgreSQL database become a shard. It owns nothing until vnodes are moved to it."`
	Weight shardWeightCmd `cmd:"" help:"Give a shard another weight; 0 drains it. Moves carry it out: ringside move start."`
	Set    shardSetCmd    `cmd:"" help:"Change how many connections all sidecars together may open to a shard."`
	Remove shardRemoveCmd `cmd:"" help:"Forget a shard that has weight 0, and owns nothing any more."`
	Attach shardAttachCmd `cmd:"" help:"Give the table of a keyspace, on every shard, what it needs to be moved. It adds a column; ringside table shard does not."`
}

// Help is shown by ringside shard --help.
func (c *shardCmd) Help() string {
	return `Changes need the token of the sidecar: RINGSIDE_TOKEN, or --token.

Example: ringside shard add s3 postgres://ringside@10.0.0.3/app --copy-schema --wait; ringside table shard users --by id --wait; ringside move start --wait`
}

type shardAddCmd struct {
	Name           string      `arg:"" type:"name" help:"Its name, for good."`
	DSN            string      `arg:"" help:"Its connection string, without a password: put that under shards in each sidecar's file, and send SIGHUP first."`
	Weight         int64       `default:"1" placeholder:"1" help:"Its share of the rows is weight / sum of all weights, once they have moved (default: 1)."`
	MaxConnections int64       `default:"64" placeholder:"64" help:"How many connections all sidecars together may open to it (default: 64)."`
	DirectDSN      string      `name:"direct-dsn" placeholder:"DSN" help:"The server itself, without a password, where DSN names a transaction pooler."`
	CopySchema     bool        `help:"First give the empty database the home shard's schema. This runs pg_dump here, with the passwords of PGPASSWORD or ~/.pgpass."`
	CopyAs         string      `placeholder:"ROLE" help:"The role that reads and creates the schema, if the sidecars' role may not."`
	CopyFrom       string      `placeholder:"DSN" help:"The home shard, without a password, if this host cannot use the sidecars' DSN."`
	Change         changeFlags `embed:""`
}

// Run adds the shard. With --wait it returns when the shard has been set up, and with --copy-schema
// when it has the rows of the reference tables too.
func (c *shardAddCmd) Run(ctx context.Context, env *environment) error {
	if !c.CopySchema && c.CopyAs+c.CopyFrom != "" {
		return misusef("--copy-as and --copy-from need --copy-schema")
	}
	// The sidecar checks the same, but a password must not be sent to it.
	dsn, err := config.ParseSharedDSN(c.DSN)
	if err != nil {
		return fmt.Errorf("dsn %w", err)
	}
	shard := admin.NewShard{Name: c.Name, DSN: dsn, Weight: c.Weight, MaxConnections: c.MaxConnections}
	if c.DirectDSN != "" {
		if shard.DirectDSN, err = config.ParseSharedDSN(c.DirectDSN); err != nil {
			return fmt.Errorf("direct_dsn %w", err)
		}
	}
	return c.Change.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		if c.CopySchema {
			if err := c.copySchema(ctx, env, client, shard); err != nil {
				return shardChanged{}, err
			}
		}
		answer, err := client.AddShard(ctx, shard)
		if err != nil || !c.Change.Wait || !c.CopySchema { // without the tables, their rows would never come
			return answer, err
		}
		return answer, c.awaitReferenceTables(ctx, env, client, answer.Value.Epoch)
	})
}

// awaitReferenceTables waits until the shard, which was added in an epoch, has the rows of the reference tables.
func (c *shardAddCmd) awaitReferenceTables(
	ctx context.Context, env *environment, client *adminclient.Client, epoch uint64,
) error {
	if err := client.AwaitShard(ctx, c.Name, epoch, c.Change.WaitLimit); err != nil {
		return err
	}
	wait, end := c.Change.waiting(env)
	defer end()
	tables, err := client.AwaitTables(ctx, wait)
	if err != nil {
		return err
	}
	for _, t := range tables.Value.Tables {
		if t.State == admin.TableIncomplete {
			return fmt.Errorf("shard %s was added, but reference table %s is not on every shard: %s",
				c.Name, t.Name, t.Problem)
		}
	}
	return nil
}

// copySchema asks the sidecar first, so that a shard which it would refuse is left empty.
func (c *shardAddCmd) copySchema(
	ctx context.Context, env *environment, client *adminclient.Client, shard admin.NewShard,
) error {
	source, err := client.CheckShard(ctx, shard)
	if err != nil {
		return err
	}
	from, err := config.ParseSharedDSN(cmp.Or(c.CopyFrom, source.Value.DSN))
	if err != nil {
		return fmt.Errorf("--copy-from %w", err)
	}
	home := source.Value.Home
	copied, err := schemacopy.Copy(ctx,
		schemacopy.Request{Home: home, From: from, To: cmp.Or(shard.DirectDSN, shard.DSN), Role: c.CopyAs})
	switch {
	case err != nil || c.Change.JSON:
	case copied:
		_, err = fmt.Fprintf(env.stdout, "the schema of shard %s was copied\n", display.Printable(home))
	default:
		_, err = fmt.Fprintf(env.stdout, "the schema of shard %s is there already\n", display.Printable(home))
	}
	return err
}

type shardWeightCmd struct {
	Name   string      `arg:"" type:"name" help:"Its name."`
	Weight int64       `arg:"" help:"Its new weight."`
	Change changeFlags `embed:""`
}

// Run gives the shard its weight.
func (c *shardWeightCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		return client.SetShardWeight(ctx, c.Name, c.Weight)
	})
}

type shardSetCmd struct {
	Name           string      `arg:"" type:"name" help:"Its name."`
	MaxConnections int64       `required:"" placeholder:"N" help:"Its new budget, for all sidecars together."`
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
	Name  string     `arg:"" type:"name" help:"Its name."`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the answer as JSON."`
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
	warn(env, changed)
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
	Table string     `arg:"" help:"The table, as the keyspace names it. It is rewritten the first time; nobody can use it meanwhile."`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the answer as JSON."`
}

// Run attaches the table on every shard. It may be repeated.
func (c *shardAttachCmd) Run(ctx context.Context, env *environment) error {
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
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
