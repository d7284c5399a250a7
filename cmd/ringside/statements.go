package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/cmd/ringside/internal/top"
	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type statementsCmd struct {
	By    string     `default:"time" enum:"time,calls,errors" placeholder:"time" help:"Rank by time, calls or errors (default: time)."`
	Limit int        `default:"20" placeholder:"20" help:"How many to list, up to 100 (default: 20)."`
	Wide  bool       `help:"Do not shorten statements to 100 characters."`
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the result as JSON."`
}

// Run lists the shapes of the cluster's SQL statements.
func (c *statementsCmd) Run(ctx context.Context, env *environment) error {
	if c.Limit < 1 || c.Limit > 100 {
		return misusef("--limit is %d; allowed are 1 to 100", c.Limit)
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.Statements(ctx, admin.StatementOrder(c.By), c.Limit)
	if c.JSON && answer.JSON != nil {
		return writeJSON(env.stdout, answer.JSON)
	}
	if err != nil {
		return err
	}
	list, width := answer.Value, 100
	if c.Wide {
		width = 0
	}
	if len(list.Silent) > 0 {
		printWarning(env, "the statements of these sidecars are missing, since they did not answer: "+
			strings.Join(list.Silent, ", "))
	}
	if _, err := fmt.Fprintln(env.stdout, summarizeStatements(list)); err != nil {
		return err
	}
	return display.WriteTables(env.stdout, top.StatementTable(list.Statements, width))
}

func summarizeStatements(list admin.Statements) string {
	all := list.All
	if all.Calls == 0 {
		return "no statement has come through a SQL port since the sidecars started"
	}
	summary := fmt.Sprintf("%s through %s took %s; %d failed", display.Count(int(all.Calls), "statement"),
		display.Count(list.Sidecars, "sidecar"), top.FormatTime(all.TimeMS), all.Errors)
	if all.HitRatio >= 0 {
		summary += fmt.Sprintf("; the cache answered %.0f%% and saved the database %s",
			100*all.HitRatio, top.FormatTime(all.SavedMS))
	}
	if len(list.Statements) > 0 {
		summary += "\n"
	}
	return summary
}
