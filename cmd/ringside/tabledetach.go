package main

import (
	"context"
	"fmt"

	"ringside/sidecar/admin"
)

type tableDetachCmd struct {
	Tables []string   `arg:"" optional:"" name:"table" sep:"none" help:"The tables, each as name or schema.name."`
	All    bool       `help:"All sharded and reference tables, instead of a list of names."`
	Flags  tableFlags `embed:""`
}

// Run begins to detach the tables. With --wait it returns when they are home tables.
func (c *tableDetachCmd) Run(ctx context.Context, env *environment) error {
	if err := checkNamesOrAll(c.Tables, c.All); err != nil {
		return err
	}
	if !c.All {
		return c.Flags.run(ctx, env, tableOrder{tables: c.Tables, kind: admin.TableHome})
	}
	placed, err := c.placedTables(ctx, env)
	switch {
	case err != nil:
		return err
	case len(placed) > 0:
		return c.Flags.run(ctx, env, tableOrder{tables: placed, kind: admin.TableHome, counted: true})
	case c.Flags.Change.JSON:
		return encodeJSON(env.stdout, admin.TableChange{Steps: []string{}, Notes: []string{}})
	}
	_, err = fmt.Fprintln(env.stdout, "nothing was changed: every table is a home table")
	return err
}

// placedTables returns the sharded and the reference tables, and those that are becoming such.
func (c *tableDetachCmd) placedTables(ctx context.Context, env *environment) (names []string, _ error) {
	client, err := c.Flags.Change.client(env)
	if err != nil {
		return nil, err
	}
	list, err := client.Tables(ctx)
	for _, t := range list.Value.Tables {
		if t.Kind != admin.TableHome || t.State != admin.TableReady {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// checkNamesOrAll checks the command line of a command that has --all.
func checkNamesOrAll(tables []string, all bool) error {
	switch {
	case !all && len(tables) == 0:
		return misusef("name tables or give --all")
	case all && len(tables) > 0:
		return misusef("name tables or give --all, but not both")
	}
	return nil
}
