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
	Add    shardAddCmd    `cmd:"" help:"Add a PostgreSQL database as an empty shard."`
	Weight shardWeightCmd `cmd:"" help:"Set the share of rows that the next move gives a shard."`
	Set    shardSetCmd    `cmd:"" help:"Change a shard's connection budget."`
	Remove shardRemoveCmd `cmd:"" help:"Remove a shard that has weight 0 and owns no rows."`
	Attach shardAttachCmd `cmd:"" help:"Make a keyspace's table movable by adding a column. Prefer ringside table shard."`
}

type shardAddCmd struct {
	Name           string      `arg:"" type:"name" help:"A permanent name."`
	DSN            string      `arg:"" help:"Connection string, without a password."`
	Weight         int64       `default:"1" placeholder:"1" help:"Relative share of the rows, after a move (default: 1)."`
	MaxConnections int64       `default:"64" placeholder:"64" help:"Connection budget, for all sidecars together (default: 64)."`
	DirectDSN      string      `name:"direct-dsn" placeholder:"DSN" help:"Direct connection string, without a password, if the DSN leads to a transaction pooler."`
	CopySchema     bool        `help:"First copy the home shard's schema into the empty database. Runs pg_dump locally, using PGPASSWORD or ~/.pgpass."`
	CopyAs         string      `placeholder:"ROLE" help:"Role for copying the schema, if the sidecars' role lacks the privileges."`
	CopyFrom       string      `placeholder:"DSN" help:"Connection string of the home shard, without a password, if this host cannot use the sidecars' one."`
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
	Table string     `arg:"" help:"The table, as named in the keyspace. The first run locks and rewrites it."`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the result as JSON."`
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
