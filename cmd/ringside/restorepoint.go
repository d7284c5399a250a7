package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/internal/display"
)

type restorePointCmd struct {
	Name  string     `arg:"" help:"A new name of up to 63 letters, digits and . _ : -"`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the result as JSON."`
}

// Run makes the restore point.
func (c *restorePointCmd) Run(ctx context.Context, env *environment) error {
	if c.Name == "" {
		return misusef("NAME is empty")
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.RestorePoint(ctx, c.Name)
	if err != nil {
		return err
	}
	lines := []string{"restore point " + display.Printable(c.Name) + " is made"}
	for _, server := range answer.Value.Servers {
		names := server.Shards
		if server.Catalog {
			names = append(names, "the catalog")
		}
		databases := strings.Join(names, ", ")
		if !server.Archived {
			printWarning(env, "archive_mode is off on the server of "+databases+": recovery needs a copy of its WAL")
		}
		lines = append(lines, display.Printable(fmt.Sprintf("  %s: at %s in %s", databases, server.LSN, server.WALFile)))
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = fmt.Fprintln(env.stdout, strings.Join(lines, "\n"))
	return err
}
