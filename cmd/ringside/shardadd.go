package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/cmd/ringside/internal/schemacopy"
	"ringside/internal/display"
	"ringside/internal/wait"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
)

type shardAddCmd struct {
	Name           string      `arg:"" type:"name" help:"A permanent name."`
	DSN            string      `arg:"" optional:"" help:"Connection string, without a password (default: the shard's in the file that -c names)."`
	Weight         *int64      `placeholder:"1" help:"Relative share of the rows, after a move (default: the file's, else 1)."`
	MaxConnections *int64      `placeholder:"64" help:"Connection budget, for all sidecars together (default: the file's, else 64)."`
	DirectDSN      string      `name:"direct-dsn" placeholder:"DSN" help:"Direct connection string, without a password, if the DSN leads to a transaction pooler."`
	CopySchema     bool        `help:"First copy the home shard's schema into the empty database. Runs pg_dump locally, using the file's passwords, PGPASSWORD or ~/.pgpass."`
	CopyAs         string      `placeholder:"ROLE" help:"Role for copying the schema, if the sidecars' role lacks the privileges."`
	CopyFrom       string      `placeholder:"DSN" help:"Connection string of the home shard, without a password, if this host cannot use the sidecars' one."`
	Move           bool        `help:"Then move rows to it, as ringside move start does. Needs --wait."`
	Change         changeFlags `embed:""`
}

// Run adds the shard. With --wait it returns when the shard has been set up, with --copy-schema when it has the rows of
// the reference tables too, and with --move when it has its share of all rows.
func (c *shardAddCmd) Run(ctx context.Context, env *environment) error {
	switch {
	case !c.CopySchema && c.CopyAs+c.CopyFrom != "":
		return misusef("--copy-as and --copy-from need --copy-schema")
	case c.Move && (!c.Change.Wait || c.Change.JSON):
		return misusef("--move needs --wait, and does not go with --json")
	}
	file, err := c.Change.Admin.file(env)
	if err != nil {
		return err
	}
	file = cmp.Or(file, &config.Config{})
	shard, err := c.describe(file.Shard(c.Name))
	if err != nil {
		return err
	}
	err = c.Change.shard(ctx, env, c.Name, func(client *adminclient.Client) (shardChanged, error) {
		if err := c.prepare(ctx, env, client, shard, file); err != nil {
			return shardChanged{}, err
		}
		answer, err := client.AddShard(ctx, shard)
		if err != nil || !c.Change.Wait || !c.CopySchema { // without the tables, their rows would never come
			return answer, err
		}
		return answer, c.awaitReferenceTables(ctx, env, client, answer.Value.Epoch)
	})
	if err != nil || !c.Move {
		return err
	}
	if err := (&moveStartCmd{Which: whichFlags{By: "vnodes"}, Change: c.Change}).Run(ctx, env); err != nil {
		return fmt.Errorf("shard %s was added, but has not got its rows; `ringside move start --wait` goes on: %w", c.Name, err)
	}
	return nil
}

// describe joins the command line with the shard's entry in the file, which has only defaults if there is none.
func (c *shardAddCmd) describe(entry config.Shard) (shard admin.NewShard, err error) {
	shard = admin.NewShard{
		Name:           c.Name,
		Weight:         *cmp.Or(c.Weight, new(int64(entry.Weight))),
		MaxConnections: *cmp.Or(c.MaxConnections, new(int64(entry.MaxConnections))),
	}
	if c.DSN == "" && entry.DSN == "" {
		return shard, misusef("shard %s needs a connection string: give one without a password, or %s",
			c.Name, c.listIt("postgres://ROLE:PASSWORD@HOST/DATABASE"))
	}
	if dsn, err := config.ParseDSN(c.DSN); err == nil && dsn.HasPassword() {
		return shard, fmt.Errorf("dsn carries a password, which must not travel: %s", c.listIt(dsn.String()))
	}
	// The sidecar checks the same, but a password must not be sent to it.
	if shard.DSN, err = config.ParseSharedDSN(cmp.Or(c.DSN, entry.DSN.Bare())); err != nil {
		return shard, fmt.Errorf("dsn %w", err)
	}
	if direct := cmp.Or(c.DirectDSN, entry.DirectDSN.Bare()); direct != "" {
		if shard.DirectDSN, err = config.ParseSharedDSN(direct); err != nil {
			return shard, fmt.Errorf("direct_dsn %w", err)
		}
	}
	return shard, nil
}

// listIt says all that a shard with a password needs.
func (c *shardAddCmd) listIt(dsn string) string {
	words := []string{"shard", "add", c.Name, "-c", "FILE"}
	flag := func(given bool, more ...string) {
		if given {
			words = append(words, more...)
		}
	}
	flag(c.CopySchema, "--copy-schema")
	flag(c.CopyAs != "", "--copy-as", c.CopyAs)
	flag(c.Move, "--move")
	flag(c.Change.Wait, "--wait")
	return fmt.Sprintf("add `- { name: %s, dsn: %s }` under shards in every sidecar's file, with the password, and run `%s`",
		c.Name, strconv.Quote(dsn), display.Command(words...))
}

// prepare precedes the change. It asks the sidecar first, so that a shard which it would refuse is left empty.
func (c *shardAddCmd) prepare(
	ctx context.Context, env *environment, client *adminclient.Client, shard admin.NewShard, file *config.Config,
) error {
	if c.Move {
		if err := requireShardedTable(ctx, client); err != nil {
			return err
		}
	}
	entry := file.Shard(c.Name)
	if !c.CopySchema && !entry.DSN.HasPassword() {
		return nil
	}
	source, err := checkShard(ctx, client, shard, entry.DSN.HasPassword())
	if err != nil || !c.CopySchema {
		return err
	}
	from, err := config.ParseSharedDSN(cmp.Or(c.CopyFrom, source.DSN))
	if err != nil {
		return fmt.Errorf("--copy-from %w", err)
	}
	to := cmp.Or(shard.DirectDSN, shard.DSN)
	copied, err := schemacopy.Copy(ctx, schemacopy.Request{
		Home: source.Home, From: from, To: to, Role: c.CopyAs,
		FromSecret: secretFor(file.Shard(source.Home), source.DSN), ToSecret: secretFor(entry, to),
	})
	switch {
	case err != nil || c.Change.JSON:
	case copied:
		_, err = fmt.Fprintf(env.stdout, "the schema of shard %s was copied\n", display.Printable(source.Home))
	default:
		_, err = fmt.Fprintf(env.stdout, "the schema of shard %s is there already\n", display.Printable(source.Home))
	}
	return err
}

// secretFor returns the entry's connection string that is bare with a password, or "". So a password goes only to the
// server that the file has it for.
func secretFor(entry config.Shard, bare string) string {
	for _, dsn := range []config.DSN{entry.DirectDSN, entry.DSN} {
		if dsn.Bare() == bare {
			return string(dsn)
		}
	}
	return ""
}

// requireShardedTable refuses a move that would carry no row, after which tables are harder to shard.
func requireShardedTable(ctx context.Context, client *adminclient.Client) error {
	list, err := client.Tables(ctx)
	if err == nil && !slices.ContainsFunc(list.Value.Tables, func(t admin.Table) bool { return t.Kind == admin.TableSharded }) {
		return errors.New("--move needs a sharded table: first run `ringside table apply -c FILE`, or leave the flag out")
	}
	return err
}

// A sidecar reloads its file within about two seconds of a change.
const reloadTries, reloadPause = 8, time.Second

// checkShard asks whether the shard could be added. If the file has its password, the sidecar gets time to reload that.
func checkShard(ctx context.Context, client *adminclient.Client, shard admin.NewShard, listed bool) (admin.SchemaSource, error) {
	const wrongPassword = "(SQLSTATE 28P01)"
	for try := 1; ; try++ {
		source, err := client.CheckShard(ctx, shard)
		early := err != nil && listed && try < reloadTries && strings.Contains(err.Error(), wrongPassword)
		if !early || wait.Sleep(ctx, reloadPause) != nil {
			return source.Value, err
		}
	}
}

// awaitReferenceTables waits until the shard, which was added in an epoch, has the rows of the reference tables.
func (c *shardAddCmd) awaitReferenceTables(
	ctx context.Context, env *environment, client *adminclient.Client, epoch uint64,
) error {
	if err := client.AwaitShard(ctx, c.Name, epoch, c.Change.WaitLimit); err != nil {
		return err
	}
	tables, err := client.AwaitTables(ctx, c.Change.waiting(env))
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
