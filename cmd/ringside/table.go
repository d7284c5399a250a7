package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/rehearsal"
	"ringside/sidecar/admin"
)

type tableCmd struct {
	Shard     tableShardCmd     `cmd:"" help:"Distribute the rows of tables over the shards by one column."`
	Reference tableReferenceCmd `cmd:"" help:"Keep a copy of tables on every shard, or repair the copies."`
	Apply     tableApplyCmd     `cmd:"" help:"Shard tables, and make reference tables, as ringside doctor proposes."`
	Detach    tableDetachCmd    `cmd:"" help:"Turn tables back into home tables, or cancel a running change."`
	Cache     tableCacheCmd     `cmd:"" help:"Cache the results of SELECTs that read only cached tables."`
	Uncache   tableUncacheCmd   `cmd:"" help:"Stop caching the results of SELECTs that read these tables."`
	Unique    tableUniqueCmd    `cmd:"" help:"Choose whether a unique index holds in the cluster or only within each shard."`
	List      tableListCmd      `cmd:"" help:"Show each table's kind and state."`
}

// tableFlags are the flags of a change of tables.
type tableFlags struct {
	DryRun bool        `help:"Check the tables and show the steps without running them."`
	Change changeFlags `embed:""`
}

type tableShardCmd struct {
	Tables []string   `arg:"" name:"table" sep:"none" help:"The tables, each as name or schema.name."`
	By     string     `required:"" placeholder:"COLUMN" help:"The shard key column."`
	Flags  tableFlags `embed:""`
}

// Run begins to shard the table. With --wait it returns when the table is ready.
func (c *tableShardCmd) Run(ctx context.Context, env *environment) error {
	if c.By == "" {
		return misusef("--by is empty")
	}
	return c.Flags.run(ctx, env, tableOrder{tables: c.Tables, kind: admin.TableSharded, column: c.By})
}

type tableReferenceCmd struct {
	Tables []string   `arg:"" name:"table" sep:"none" help:"The tables, each as name or schema.name."`
	Flags  tableFlags `embed:""`
}

// Run begins to copy the tables. With --wait it returns when every shard has them.
func (c *tableReferenceCmd) Run(ctx context.Context, env *environment) error {
	return c.Flags.run(ctx, env, tableOrder{tables: c.Tables, kind: admin.TableReference})
}

// A tableOrder asks for tables to become of one kind.
type tableOrder struct {
	tables       []string
	kind, column string
	// counted says that the user has not named the tables, so that the outcome only counts them.
	counted bool
}

func (o tableOrder) send(
	ctx context.Context, client *adminclient.Client, dryRun bool,
) (adminclient.Answer[admin.TableChange], error) {
	want := admin.TableRequest{Tables: o.tables, Column: o.column, DryRun: dryRun}
	if len(o.tables) == 1 {
		want.Table, want.Tables = o.tables[0], nil
	}
	switch o.kind {
	case admin.TableSharded:
		return client.ShardTable(ctx, want)
	case admin.TableReference:
		return client.ReferenceTable(ctx, want)
	}
	return client.DetachTable(ctx, want)
}

// printOutcome says what has become of the tables of the order's change.
func (o tableOrder) printOutcome(env *environment, change admin.TableChange) error {
	tables := change.All()
	lines := each.Map(tables, tableOutcome)
	if o.counted && len(tables) > 1 {
		lines = []string{o.countedOutcome(tables)}
	}
	return printLines(env, "", lines)
}

func (o tableOrder) countedOutcome(tables []admin.Table) string {
	switch underWay := each.Count(tables, func(t admin.Table) bool { return t.State != admin.TableReady }); {
	case underWay > 0:
		return fmt.Sprintf("the change of %s is under way; ringside table list shows how far it is",
			display.Count(underWay, "table"))
	case o.kind == admin.TableSharded:
		return fmt.Sprintf("%d tables are sharded by %s", len(tables), o.column)
	}
	return fmt.Sprintf("%d tables are %s tables", len(tables), o.kind)
}

// run sends an order, waits for its end if asked to, and prints the result.
func (f *tableFlags) run(ctx context.Context, env *environment, order tableOrder) error {
	if slices.Contains(order.tables, "") {
		return misusef("TABLE is empty")
	}
	client, err := f.Change.client(env)
	if err != nil {
		return err
	}
	answer, err := order.send(ctx, client, f.DryRun)
	if err != nil {
		return err
	}
	change, waits := answer.Value, f.Change.Wait && !f.DryRun
	if !f.Change.JSON {
		if err := printSteps(env, change); err != nil {
			return err
		}
	}
	if waits {
		change, err = client.AwaitTable(ctx, change, order.kind, f.Change.waiting(env))
		if err != nil {
			return err
		}
	}
	switch {
	case f.Change.JSON && waits:
		return encodeJSON(env.stdout, change)
	case f.Change.JSON:
		return writeJSON(env.stdout, answer.JSON)
	case f.DryRun:
		return printLines(env, "", []string{"dry run: nothing was changed"})
	}
	return order.printOutcome(env, change)
}

func printSteps(env *environment, change admin.TableChange) error {
	var text strings.Builder
	for i, step := range change.Steps {
		fmt.Fprintf(&text, "%d. %s\n", i+1, display.Printable(display.OneLine(step)))
	}
	for _, note := range abridgeNotes(change.Notes, "--json") {
		fmt.Fprintf(&text, "note: %s\n", display.Printable(display.OneLine(note)))
	}
	if change.Rehearsal != nil {
		text.WriteString(rehearsal.Text(change.Rehearsal))
	}
	_, err := fmt.Fprint(env.stdout, text.String())
	return err
}

// printLines prints texts that may come from a sidecar, each after a prefix.
func printLines(env *environment, prefix string, lines []string) error {
	var text strings.Builder
	for _, line := range lines {
		fmt.Fprintln(&text, prefix+display.Printable(display.OneLine(line)))
	}
	_, err := fmt.Fprint(env.stdout, text.String())
	return err
}

func tableOutcome(t admin.Table) string {
	switch {
	case t.State != admin.TableReady:
		return adminclient.TableProgress(t) + "; ringside table list shows how far it is"
	case t.Kind == admin.TableSharded:
		return fmt.Sprintf("table %s is sharded by %s", t.Name, t.Column)
	}
	return fmt.Sprintf("table %s is a %s table", t.Name, t.Kind)
}

type tableListCmd struct {
	DryRun bool `hidden:""` // has no effect; scripts for earlier releases may pass it
	changeFlags
}

// Run prints the tables.
func (c *tableListCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	// The first request is made alone, so that a wrong address or token fails at once and is not retried.
	answer, err := client.Tables(ctx)
	if err == nil && c.Wait {
		answer, err = client.AwaitTables(ctx, c.waiting(env))
	}
	if err != nil {
		return err
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	return printTables(env, answer.Value)
}

func printTables(env *environment, list admin.TableList) error {
	header := []string{"TABLE", "KIND", "BY", "STATE", "ROWS (ABOUT)", "COPIED", "KEYSPACES"}
	caches := slices.ContainsFunc(list.Tables, func(t admin.Table) bool { return t.Cache != nil })
	if caches {
		header = append(header, "RESULTS")
	}
	tables := display.NewTable(append(header, "PROBLEM")...)
	for _, t := range list.Tables {
		copied := ""
		if t.State == admin.TableDistributing {
			copied = fmt.Sprintf("%d of %d", t.Copied, max(t.ToCopy, t.Copied))
		}
		keyspaces := strings.Join(t.Keyspaces, ",")
		row := []any{t.Name, t.Kind, t.Column, t.State, t.Rows, copied, keyspaces}
		results, problem := cacheColumns(t.Cache)
		if caches {
			row = append(row, results)
		}
		tables.Add(append(row, display.OneLine(cmp.Or(t.Problem, problem)))...)
	}
	if err := display.WriteTables(env.stdout, tables); err != nil {
		return err
	}
	others := "\nevery other table"
	if len(list.Tables) == 0 {
		others = "every table"
	}
	_, err := fmt.Fprintf(env.stdout, "%s has all its rows on the home shard, %s\n%s",
		others, display.Printable(list.Home), describeFollowing(list))
	return err
}
