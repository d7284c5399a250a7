package main

import (
	"context"
	"fmt"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type verifyCmd struct {
	Cache verifyCacheCmd `cmd:"" help:"Compare a sample of cached rows with the shards."`
}

type verifyCacheCmd struct {
	adminFlags
	Sample int  `default:"1000" placeholder:"1000" help:"Number of random entries to check, 1 to 10000 (default: 1000)."`
	JSON   bool `name:"json" help:"Print the result as JSON."`
}

// Run verifies.
func (c *verifyCacheCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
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
		err = fmt.Errorf("%d of %d cached rows are stale", found.Stale, found.Checked)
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
	faults := messageTable("NOT ALL COULD BE LOOKED AT", a.Faults)
	if len(a.Faults) == 0 && !a.Complete {
		faults.Add("there was no time to go through all entries")
	}
	return display.WriteTables(env.stdout, counts, stale, faults)
}
