package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringside/cmd/ringside/internal/timeline"
	"ringside/loadtest"
)

// checkSQL refuses what --sql cannot work with, before any table is created.
func (c *loadtestCmd) checkSQL(cluster loaded) error {
	if !c.SQL {
		return nil
	}
	for _, flag := range []struct {
		name  string
		given bool
	}{
		{"text", c.Text}, {"warm", c.Warm}, {"exercise", c.Exercise}, {"compare", len(c.Compare) > 0},
		{"pattern", c.Pattern != nil}, {"pipeline", c.Pipeline != nil}, {"password", c.Password != ""},
		{"version-column", c.VersionColumn != nil}, {"text-column", c.TextColumn != nil},
	} {
		if flag.given {
			return fmt.Errorf("--%s is for the Redis port: leave it or --sql out", flag.name)
		}
	}
	for _, url := range cluster.sqlPorts {
		if !strings.HasPrefix(url, "postgres://") && !strings.HasPrefix(url, "postgresql://") {
			return errors.New("--sql needs the URL of each SQL port: --addr postgres://USER@HOST:PORT/DATABASE")
		}
	}
	if len(cluster.Admin) == 0 {
		return errors.New("--sql needs --admin, to cache its tables and to count the hits")
	}
	return nil
}

// withTimeline creates and caches the tables of the SQL load, calls load, and removes them, also after an interrupt.
func (l *loaded) withTimeline(ctx context.Context, plan loadtest.Plan, load func(loadtest.Target) error) (err error) {
	tables, err := timeline.Create(ctx, l.sqlPorts, plan.Keys)
	if err != nil {
		return err
	}
	lasting := context.WithoutCancel(ctx)
	defer func() { err = errors.Join(err, tables.Drop(lasting)) }()
	if err := l.changeTables(ctx, "cache", tables); err != nil {
		_ = l.changeTables(lasting, "uncache", tables) // in case only the wait has failed
		return err
	}
	target := loadtest.Sidecars{Admin: l.Admin, Token: l.Token, PIDs: l.PIDs}.Target(plan)
	target.Client = tables.Client
	err = load(target)
	return errors.Join(err, l.changeTables(lasting, "uncache", tables))
}

// changeTables runs `ringside table` with a verb.
func (l *loaded) changeTables(ctx context.Context, verb string, tables *timeline.Tables) error {
	ctx, cancel := context.WithTimeout(ctx, tidyLimit)
	defer cancel()
	args := []string{"table", verb, tables.Authors, tables.Posts, "--wait"}
	if err := l.command(ctx, args); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(args, " "), err)
	}
	return nil
}
