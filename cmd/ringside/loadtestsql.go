package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"ringside/cmd/ringside/internal/timeline"
	"ringside/loadtest"
	"ringside/sidecar/admin"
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
	lasting := context.WithoutCancel(ctx)
	tables, err := timeline.Create(lasting, l.sqlPorts, plan.Keys)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tables.Drop(lasting)) }()
	if err := l.changeTables(ctx, "cache", tables); err != nil {
		_ = l.uncache(lasting, tables) // in case only the wait has failed
		return err
	}
	target := loadtest.Sidecars{Redis: l.sqlPorts, Admin: l.Admin, Token: l.Token, PIDs: l.PIDs}.Target(plan)
	target.Client = tables.Client
	err = load(target)
	return errors.Join(err, l.uncache(lasting, tables))
}

// uncache leaves the tables to a cluster that caches new ones. That forgets them once they are dropped, but would keep
// their names for ever after `table uncache`.
func (l *loaded) uncache(ctx context.Context, tables *timeline.Tables) error {
	ctx, cancel := context.WithTimeout(ctx, tidyLimit)
	defer cancel()
	var printed bytes.Buffer
	var list admin.TableList
	listed := l.commandTo(ctx, &printed, []string{"table", "list", "--json"}) == nil
	if listed && json.Unmarshal(printed.Bytes(), &list) == nil && list.CachesNew {
		return nil
	}
	return l.changeTables(ctx, "uncache", tables)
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
