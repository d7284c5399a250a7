package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"ringside/cmd/ringside/internal/propose"
	"ringside/internal/display"
)

// sidecarFlags describe a sidecar without a file. init and serve share them.
type sidecarFlags struct {
	Redis   []string `placeholder:"URL" sep:"none" help:"A Redis server: host:port, a redis:// or rediss:// URL, or env:NAME. Repeatable. The password defaults to RINGSIDE_CACHE_PASSWORD."`
	Listen  string   `placeholder:"IP:PORT" help:"Address of the Redis port (default: 127.0.0.1:6380), or unix:/path. A non-loopback address needs RINGSIDE_PASSWORD."`
	Admin   string   `placeholder:"IP:PORT" help:"Address of the admin port (default: 127.0.0.1:6381). Changes need RINGSIDE_TOKEN."`
	Gossip  string   `placeholder:"IP:PORT" help:"Address for other sidecars (default: 127.0.0.1:7946). RINGSIDE_GOSSIP_KEY turns on encryption."`
	Join    []string `placeholder:"HOST:PORT" help:"The gossip address of another sidecar."`
	Name    string   `help:"The sidecar's name, unique in the cluster (default: the host name)."`
	DataDir string   `placeholder:"DIR" help:"Where the sidecar stores the topology."`
}

type initCmd struct {
	sidecarFlags
	Postgres      string   `placeholder:"DSN" help:"The application's database, or env:NAME. Each suitable table gets a keyspace, as a comment."`
	Keyspace      []string `placeholder:"TABLE" sep:"none" help:"Enable this table's keyspace: Redis commands then read, write and delete its rows. Repeatable."`
	SQL           bool     `name:"sql" help:"For an application that sends its SQL through the sidecar: cached results in place of keyspaces."`
	SQLListen     string   `name:"sql-listen" placeholder:"IP:PORT" help:"With --sql, the address of the SQL port (default: 127.0.0.1:6432), or unix:/directory/."`
	FromTwemproxy string   `placeholder:"FILE" help:"Read servers and settings from twemproxy's nutcracker.yml instead of --redis."`
	Pool          string   `placeholder:"NAME" help:"The twemproxy pool to use, if the file has several."`
}

// Run prints the configuration, and all else to standard error, so that the output can be saved as it is.
func (c *initCmd) Run(ctx context.Context, env *environment) error {
	quietRedis() // the error says why a server cannot be reached
	from := propose.Sources{
		Postgres: c.Postgres, Keyspaces: c.Keyspace, SQL: c.SQL, SQLListen: c.SQLListen,
		Twemproxy: c.FromTwemproxy, Pool: c.Pool,
	}
	p, err := propose.Init(ctx, propose.Options(c.sidecarFlags), from, env.getenv)
	if err != nil {
		return blameInput(err)
	}
	if p.Secret && !makePrivate(env.stdout) {
		p.Steps = slices.Insert(p.Steps, 0, propose.Step{Command: display.ShellLine("chmod", "600", p.File), Why: "it has a secret"})
	}
	if _, err := env.stdout.Write(p.Text); err != nil {
		return err
	}
	for _, warning := range p.Warnings {
		fmt.Fprintf(env.stderr, "ringside: warning: %s\n", warning)
	}
	fmt.Fprintf(env.stderr, "%s\nSave the output as %s. Then:\n", p.Summary, p.File)
	for _, step := range p.Steps {
		switch {
		case step.Command == "":
			fmt.Fprintf(env.stderr, "  # %s\n", step.Why)
		case step.Why == "":
			fmt.Fprintf(env.stderr, "  %s\n", step.Command)
		default:
			fmt.Fprintf(env.stderr, "  %-38s  # %s\n", step.Command, step.Why)
		}
	}
	return nil
}

// makePrivate keeps other users from reading the file that the output goes to. It reports false for any other output.
func makePrivate(out io.Writer) bool {
	if n, ok := out.(*noted); ok {
		out = n.Writer
	}
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode().IsRegular() && file.Chmod(0o600) == nil
}

// blameInput makes a fault of the flags a misuse.
func blameInput(err error) error {
	if _, ok := errors.AsType[propose.InputError](err); ok {
		return misuse{err}
	}
	return err
}
