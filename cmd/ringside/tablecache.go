package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// tableCacheFlags are the argument and the flags that table cache and table uncache share.
type tableCacheFlags struct {
	Tables []string    `arg:"" optional:"" name:"table" sep:"none" help:"The tables, each as name or schema.name."`
	All    bool        `help:"All tables, instead of a list of names."`
	DryRun bool        `help:"Only check the tables."`
	Change changeFlags `embed:""`
}

type tableCacheCmd struct {
	Near   *time.Duration  `placeholder:"5ms" help:"Also keep results in each sidecar's memory; each write waits this long."`
	Follow bool            `help:"With --all: also cache the tables that are created or renamed later."`
	Flags  tableCacheFlags `embed:""`
}

// Run enrols the tables. With --wait it returns when results that read them are cached.
func (c *tableCacheCmd) Run(ctx context.Context, env *environment) error {
	switch {
	case c.Follow && !c.Flags.All:
		return misusef("--follow needs --all")
	case c.Follow && c.Near != nil:
		return misusef("--follow has no --near: name the near tables in a second command")
	case c.Near == nil:
		return c.Flags.run(ctx, env, true, admin.CacheRequest{Follow: c.Follow})
	case *c.Near <= 0:
		return misusef("--near is %v: give a lease such as 5ms, or leave the flag out", *c.Near)
	}
	return c.Flags.run(ctx, env, true, admin.CacheRequest{Near: c.Near.String()})
}

type tableUncacheCmd struct {
	Flags tableCacheFlags `embed:""`
}

// Run takes the tables out. With --wait it returns when their triggers are gone.
func (c *tableUncacheCmd) Run(ctx context.Context, env *environment) error {
	return c.Flags.run(ctx, env, false, admin.CacheRequest{})
}

// run completes a request with the shared flags, and sends it.
func (f *tableCacheFlags) run(ctx context.Context, env *environment, cached bool, want admin.CacheRequest) error {
	if slices.Contains(f.Tables, "") {
		return misusef("TABLE is empty")
	}
	if err := checkNamesOrAll(f.Tables, f.All); err != nil {
		return err
	}
	client, err := f.Change.client(env)
	if err != nil {
		return err
	}
	request := client.UncacheTables
	if cached {
		request = client.CacheTables
	}
	want.Tables, want.All, want.DryRun = f.Tables, f.All, f.DryRun
	answer, err := request(ctx, want)
	if err != nil {
		return err
	}
	change := answer.Value
	for _, warning := range change.Warnings {
		printWarning(env, warning)
	}
	if f.Change.Wait && !f.DryRun {
		if err := client.AwaitCache(ctx, change, cached, f.Change.waiting(env)); err != nil {
			return err
		}
	}
	if f.Change.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = io.WriteString(env.stdout, f.describe(change, cached, want))
	return err
}

func (f *tableCacheFlags) describe(change admin.CacheChange, cached bool, want admin.CacheRequest) string {
	var text strings.Builder
	for _, note := range change.Notes {
		fmt.Fprintf(&text, "note: %s\n", display.Printable(display.OneLine(note)))
	}
	verb, outcome := "will be", "cached"
	switch {
	case f.DryRun:
		verb = "would be"
	case f.Change.Wait:
		verb = "is"
	}
	switch {
	case !cached:
		outcome = "uncached"
	case want.Near != "":
		outcome = "cached, and near with a lease of " + want.Near
	}
	for _, name := range change.Tables {
		fmt.Fprintf(&text, "table %s %s %s\n", display.Printable(name), verb, outcome)
	}
	switch {
	case f.DryRun:
		text.WriteString("dry run: nothing was changed\n")
	case want.Follow:
		text.WriteString("tables that are created or renamed later will be cached\n")
	case len(change.Tables) == 0 && f.All:
		text.WriteString("no table was cached\n")
	case len(change.Tables) == 0:
		text.WriteString("nothing was changed\n")
	}
	return text.String()
}

// cacheColumns returns what table list shows of a table under RESULTS, and what it adds under PROBLEM.
func cacheColumns(c *admin.TableCache) (state, problem string) {
	if c == nil {
		return "", ""
	}
	switch state = c.State; state {
	case admin.TableNear:
		state += " " + formatLease(c.NearMS)
	case admin.TablePaused:
		state += " until " + c.PausedUntil.Local().Format(time.TimeOnly)
	}
	if c.KeyedBy != "" {
		state += ", " + c.Keying()
	}
	if c.Waiting != "" {
		return state, "waits for " + c.Waiting
	}
	return state, c.Problem
}

// describeFollowing returns the last line of table list, or "" if new tables are not cached.
func describeFollowing(list admin.TableList) string {
	switch {
	case !list.CachesNew:
		return ""
	case len(list.Excluded) == 0:
		return "new tables are cached\n"
	}
	return "new tables are cached; taken out: " + display.Printable(strings.Join(list.Excluded, ", ")) + "\n"
}
