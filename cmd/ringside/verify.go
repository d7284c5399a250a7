package main

import (
	"context"
	"fmt"
	"time"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type verifyCmd struct {
	Cache verifyCacheCmd `cmd:"" help:"Compare a sample of cached rows with the shards."`
}

type verifyCacheCmd struct {
	Admin  adminFlags `embed:""`
	Sample int        `default:"1000" placeholder:"1000" help:"Number of random entries to check, 1 to 10000 (default: 1000)."`
	JSON   bool       `name:"json" help:"Print the result as JSON."`
}

// staleError makes the exit code 1.
type staleError struct{ stale, checked int }

func (e *staleError) Error() string {
	return fmt.Sprintf("%d of %d cached rows are stale", e.stale, e.checked)
}

// Run verifies.
func (c *verifyCacheCmd) Run(ctx context.Context, env *environment) error {
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	answer, err := client.VerifyCache(ctx, c.Sample)
	if err != nil {
		return err
	}
	found := answer.Value
	if c.JSON {
		err = writeJSON(env.stdout, answer.JSON)
	} else {
		err = printVerification(env, found)
	}
	if err == nil && found.Stale > 0 {
		err = &staleError{found.Stale, found.Checked}
	}
	return err
}

func printVerification(env *environment, a admin.Verification) error {
	counts := display.NewTable("SEEN", "CHECKED", "FRESH", "ABSENT", "STALE", "CHANGED MEANWHILE", "SUPERSEDED", "UNCHECKED")
	counts.Add(a.Seen, a.Checked, a.Fresh, a.Absent, a.Stale, a.Changed, a.Superseded, a.Unchecked)
	stale := display.NewTable("STALE KEY", "CACHE", "SHARD", "AGE", "WHAT")
	for _, e := range a.Entries {
		stale.Add(e.Key, e.Cache, e.Shard, time.Duration(e.AgeMS)*time.Millisecond, e.What)
	}
	faults := display.NewTable("NOT ALL COULD BE LOOKED AT")
	for _, f := range a.Faults {
		faults.Add(display.OneLine(f))
	}
	if len(a.Faults) == 0 && !a.Complete {
		faults.Add("there was no time to go through all entries")
	}
	return display.WriteTables(env.stdout, counts, stale, faults)
}
