package main

import (
	"context"
	"errors"
	"fmt"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/shard"
	"ringside/sidecar/admin"
)

type overrideCmd struct {
	Set   overrideSetCmd   `cmd:"" help:"Move one shard key's rows to a shard and pin them there."`
	Clear overrideClearCmd `cmd:"" help:"Unpin a shard key and move its rows back."`
}

type overrideSetCmd struct {
	ShardKey string      `arg:"" help:"The shard key."`
	Shard    string      `arg:"" type:"name" help:"The destination shard."`
	DryRun   bool        `help:"Preview the move and list what blocks it."`
	Change   changeFlags `embed:""`
}

// Run moves the key.
func (c *overrideSetCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.override(ctx, env, c.ShardKey, c.Shard, c.DryRun)
}

type overrideClearCmd struct {
	ShardKey string      `arg:"" help:"The shard key."`
	DryRun   bool        `help:"Preview the move and list what blocks it."`
	Change   changeFlags `embed:""`
}

// Run moves the key back.
func (c *overrideClearCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.override(ctx, env, c.ShardKey, "", c.DryRun)
}

// override sets or, without a shard to go to, clears one.
func (f *changeFlags) override(ctx context.Context, env *environment, key, to string, dry bool) error {
	if key == "" {
		return misusef("SHARD_KEY is empty")
	}
	client, err := f.client(env)
	if err != nil {
		return err
	}
	if dry {
		plan, err := client.PlanOverride(ctx, key, to)
		if err != nil {
			return err
		}
		return showPlan(env, plan, key, f.JSON)
	}
	var started adminclient.Answer[admin.MoveStarted]
	if to == "" {
		started, err = client.ClearOverride(ctx, key)
	} else {
		started, err = client.SetOverride(ctx, key, to)
	}
	if err != nil {
		return err
	}
	if !f.Wait {
		if f.JSON {
			return writeJSON(env.stdout, started.JSON)
		}
		_, err := fmt.Fprintf(env.stdout, "move %d of about %d rows of shard key %s is begun: ringside move status\n",
			started.Value.ID, started.Value.Rows, shownKey(key))
		return err
	}
	ended, err := client.AwaitOverride(ctx, started.Value.ID, f.waiting(env))
	switch {
	case err != nil:
		return err
	case f.JSON:
		return errors.Join(writeJSON(env.stdout, ended.JSON), ended.Err)
	case ended.Err != nil:
		return ended.Err
	}
	_, err = fmt.Fprintf(env.stdout, "shard key %s is on %s\n", shownKey(key), placeOf(to))
	return err
}

// shownKey is a shard key for people: a long one is cut.
func shownKey(key string) string {
	if cut := shard.CutKey(key); cut != key {
		return display.Printable(cut) + "…"
	}
	return display.Printable(key)
}

func placeOf(name string) string {
	if name == "" {
		return "the shard of its vnode"
	}
	return "shard " + display.Printable(name)
}
