package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"ringside/cache"
	"ringside/internal/doctor"
	"ringside/sidecar/config"
)

// errReported ends a command with exit code 1 whose output has said why.
var errReported = errors.New("faults were found")

type doctorCmd struct {
	Config  string        `short:"c" required:"" placeholder:"FILE" help:"Configuration file."`
	JSON    bool          `help:"Print the report as JSON."`
	Timeout time.Duration `default:"20s" help:"Time limit for checking each server."`
}

func (c *doctorCmd) Run(ctx context.Context, env *environment) error {
	if c.Timeout <= 0 {
		return misusef("--timeout must be above 0")
	}
	cfg, err := config.Load(c.Config, env.getenv)
	if err != nil {
		return err
	}
	cache.LogRedis(slog.New(slog.DiscardHandler)) // the report says why a server does not answer
	report, err := doctor.Examine(ctx, cfg, c.Config, c.Timeout)
	if err != nil {
		return err
	}
	if c.JSON {
		err = encodeJSON(env.stdout, report)
	} else {
		err = report.WriteText(env.stdout)
	}
	if err == nil && report.Count(doctor.Fault) > 0 {
		return errReported
	}
	return err
}
