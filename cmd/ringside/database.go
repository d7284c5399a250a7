package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

type databaseCmd struct {
	List   databaseListCmd   `cmd:"" help:"Show each database's server and number of keys."`
	Move   databaseMoveCmd   `cmd:"" help:"Move a whole database to a cache server."`
	Spread databaseSpreadCmd `cmd:"" help:"Spread database 0 over all cache servers again."`
}

type databaseListCmd struct {
	DryRun bool `hidden:""` // has no effect; scripts for earlier releases may pass it
	changeFlags
}

type databaseMoveCmd struct {
	Number int           `arg:"" help:"The database, from 0 to 15."`
	To     string        `required:"" type:"name" placeholder:"SERVER" help:"The destination cache server."`
	Flags  databaseFlags `embed:""`
}

type databaseSpreadCmd struct {
	Number int           `arg:"" help:"The database: only 0 can be spread."`
	Flags  databaseFlags `embed:""`
}

// databaseFlags are the flags of every change of a database.
type databaseFlags struct {
	DryRun bool        `help:"Test the change on the servers and show what would move."`
	Change changeFlags `embed:""`
}

// Run moves the database.
func (c *databaseMoveCmd) Run(ctx context.Context, env *environment) error {
	if c.To == "" {
		return misusef("the name of the cache server is empty")
	}
	return c.Flags.run(ctx, env, admin.Change{Verb: admin.MoveDatabase, Database: c.Number, Name: c.To})
}

// Run spreads the database.
func (c *databaseSpreadCmd) Run(ctx context.Context, env *environment) error {
	if c.Number != 0 {
		return misusef("only database 0 can be spread: the others are always whole")
	}
	return c.Flags.run(ctx, env, admin.Change{Verb: admin.SpreadDatabase})
}

func checkDatabase(n int) error {
	if n < 0 || n >= topology.Databases {
		return misusef("there is no database %d: the numbers are 0 to %d", n, topology.Databases-1)
	}
	return nil
}

// run makes a change of a database, waits for it if asked to, and prints the result.
func (f *databaseFlags) run(ctx context.Context, env *environment, change admin.Change) error {
	if err := checkDatabase(change.Database); err != nil {
		return err
	}
	change.DryRun = f.DryRun
	client, changed, err := f.Change.request(ctx, env, change)
	if err != nil {
		return err
	}
	if f.Change.Wait && !f.DryRun {
		final, err := client.AwaitChange(ctx, change, changed.Epoch, f.Change.waiting(env))
		if err != nil {
			return err
		}
		warnOfStrays(env, final.Servers)
		d := adminclient.DatabaseIn(&final, change.Database)
		changed.Epoch, changed.State, changed.Summary = final.Epoch, string(d.State), d.String()
	}
	switch summary := display.Printable(changed.Summary); {
	case f.Change.JSON:
		err = encodeJSON(env.stdout, changed)
	case f.DryRun:
		_, err = fmt.Fprintf(env.stdout, "%s\ndry run: nothing was changed\n", summary)
	default:
		_, err = fmt.Fprintf(env.stdout, "%s, epoch %d\n", summary, changed.Epoch)
	}
	return err
}

// Run lists the databases.
func (c *databaseListCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.Databases(ctx) // before any wait, which would retry at a wrong address
	if err == nil && c.Wait {
		if err := client.AwaitDatabases(ctx, c.waiting(env)); err != nil {
			return err
		}
		answer, err = client.Databases(ctx)
	}
	if c.JSON && answer.JSON != nil {
		return writeJSON(env.stdout, answer.JSON)
	}
	if err != nil {
		return err
	}
	list := answer.Value
	table := display.NewTable("DATABASE", "STATE", "SERVER", "KEYS")
	for _, d := range list.Databases {
		if d.State != admin.DatabaseUnused || len(d.Keys) > 0 {
			table.Add(d.Number, d.State, cmp.Or(d.Place(), "-"), describeKeys(d))
		}
	}
	if err := display.WriteTables(env.stdout, table); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(list.Unreachable)) {
		printWarning(env, fmt.Sprintf("the keys on %s are not counted: %s", name, list.Unreachable[name]))
	}
	for _, warning := range list.Warnings {
		printWarning(env, warning)
	}
	return nil
}

func describeKeys(d admin.DatabaseKeys) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		parts = append(parts, fmt.Sprintf("%d on %s", d.Keys[name], name))
	}
	text := strings.Join(parts, ", ")
	if d.Number == 0 && text != "" {
		text = "at most " + text + " (counting cached rows and ringside's own keys)"
	}
	return cmp.Or(text, "-")
}

// databaseTable lists the whole databases, for ring and nodes.
func databaseTable(all []admin.Database) *display.Table {
	t := display.NewTable("DATABASE", "STATE", "SERVER")
	for _, d := range all {
		t.Add(d.Number, d.State, d.Place())
	}
	return t
}
