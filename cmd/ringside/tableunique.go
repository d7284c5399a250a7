package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
)

type tableUniqueCmd struct {
	Index    string     `arg:"" help:"The unique index or exclusion constraint, as name or schema.name."`
	PerShard bool       `help:"Accept that rows of different shards may have the same value."`
	Cluster  bool       `help:"Enforce it across shards again. Refused while there are duplicates."`
	Admin    adminFlags `embed:""`
	JSON     bool       `name:"json" help:"Print the result as JSON."`
}

// Run changes the rule of one index.
func (c *tableUniqueCmd) Run(ctx context.Context, env *environment) error {
	switch {
	case c.Index == "":
		return misusef("INDEX is empty")
	case c.PerShard == c.Cluster:
		return misusef("give either --per-shard or --cluster")
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.SetUnique(ctx, c.Index, c.PerShard)
	if err != nil {
		return err
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	for _, note := range answer.Value.Notes {
		printWarning(env, note)
	}
	where := "in the whole cluster"
	if c.PerShard {
		where = "only within each shard"
	}
	_, err = fmt.Fprintf(env.stdout, "%s holds %s\n", display.Printable(answer.Value.Index), where)
	return err
}
