package main

import (
	"ringside/sidecar/config"
)

type checkConfigCmd struct {
	File string `arg:"" help:"The configuration file, or - for standard input."`
}

// Run prints the effective configuration, after its warnings.
func (c *checkConfigCmd) Run(env *environment) error {
	cfg, err := c.load(env)
	if err != nil {
		return err
	}
	for _, text := range cfg.Warnings() {
		printWarning(env, text)
	}
	warn(env, cfg.Solitude())
	_, err = env.stdout.Write(cfg.Masked())
	return err
}

func (c *checkConfigCmd) load(env *environment) (*config.Config, error) {
	if c.File == "-" {
		return config.Read("<stdin>", env.stdin, env.getenv)
	}
	return config.Load(c.File, env.getenv)
}
