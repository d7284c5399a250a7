package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/cmd/ringside/internal/forecast"
	"ringside/internal/cachepolicy"
	"ringside/internal/deployment"
	"ringside/shard"
	"ringside/sidecar/config"
)

// forecast prints what cached results would save the database.
func (c *doctorCmd) forecast(ctx context.Context, env *environment) error {
	if c.Script || c.For != "" || c.Sidecars != nil {
		return misusef("--script, --for and --sidecars do not go with --forecast")
	}
	cfg, dsn, err := c.forecastDatabase(env)
	if err != nil {
		return err
	}
	sample, err := c.readSample(ctx, cfg, dsn)
	if err != nil {
		return fmt.Errorf("PostgreSQL at %s: %s", deployment.Location(config.DSN(dsn)), shard.Cause(err))
	}
	life := cachepolicy.FollowedResultTTL // init caches tables only where it follows the WAL, and then writes this
	if cfg.Postgres != nil {
		life = cfg.Postgres.ResultTTL
	}
	report := forecast.Of(sample, life)
	if c.JSON {
		err = encodeJSON(env.stdout, report)
	} else {
		err = report.WriteText(env.stdout)
	}
	if err == nil && report.Verdict == forecast.Unknown {
		return errReported
	}
	return err
}

// forecastDatabase returns the file's database, or that of --postgres with the default configuration.
func (c *doctorCmd) forecastDatabase(env *environment) (cfg *config.Config, dsn string, err error) {
	if (c.Config == "") == (c.Postgres == "") {
		return nil, "", misusef("--forecast needs either --postgres DSN or -c FILE")
	}
	if c.Postgres != "" {
		dsn, err = postgresFlag(c.Postgres, env.getenv)
		return config.Default(), dsn, err
	}
	if cfg, err = config.Load(c.Config, env.getenv); err != nil {
		return nil, "", err
	}
	if dsn = deployment.CatalogDSN(cfg); dsn == "" {
		return nil, "", misusef("%s names no PostgreSQL database: use --postgres DSN instead", c.Config)
	}
	return cfg, dsn, nil
}

// postgresFlag reads a connection string, or env:NAME.
func postgresFlag(text string, getenv func(string) string) (string, error) {
	if name, isVariable := strings.CutPrefix(text, "env:"); isVariable {
		if text = getenv(name); text == "" {
			return "", misusef("--postgres refers to the environment variable %s, which is not set or empty", name)
		}
	}
	dsn, err := config.ParseDSN(text)
	if err != nil {
		return "", misusef("--postgres %w", err)
	}
	return string(dsn), nil
}

func (c *doctorCmd) readSample(ctx context.Context, cfg *config.Config, dsn string) (*forecast.Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	servers, err := deployment.New(cfg)
	if err != nil {
		return nil, err
	}
	conn, err := servers.Connect(ctx, dsn, deployment.Session{Name: "ringside doctor", ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return forecast.Read(ctx, conn, c.Timeout)
}
