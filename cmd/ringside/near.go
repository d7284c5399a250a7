package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/internal/nearcache"
	"ringside/sidecar/admin"
)

type nearCmd struct {
	Set  nearSetCmd  `cmd:"" aliases:"on" help:"Turn on the near cache for a keyspace or prefix, or change its lease."`
	Off  nearOffCmd  `cmd:"" help:"Turn off the near cache for a keyspace, a prefix, or everything."`
	List nearListCmd `cmd:"" help:"List the near cache's settings."`
}

type nearSetCmd struct {
	Name   string        `arg:"" name:"keyspace|prefix" help:"A keyspace; any other name is a prefix of plain keys."`
	Lease  time.Duration `arg:"" help:"The delay added to each write, from 1ms to half of view_ttl."`
	Change changeFlags   `embed:""`
}

type nearOffCmd struct {
	Name   *string     `arg:"" optional:"" name:"keyspace|prefix" help:"What to turn off (default: all)."`
	Change changeFlags `embed:""`
}

type nearListCmd struct{ changeFlags }

// Run sets the lease.
func (c *nearSetCmd) Run(ctx context.Context, env *environment) error {
	if c.Lease == 0 {
		return misusef("the lease is 0: to turn the near cache off, use `ringside near off`")
	}
	return changeNear(ctx, env, &c.Change, admin.NearRequest{Name: &c.Name, Lease: c.Lease.String()})
}

// Run turns the near cache off.
func (c *nearOffCmd) Run(ctx context.Context, env *environment) error {
	return changeNear(ctx, env, &c.Change, admin.NearRequest{Name: c.Name, Off: true})
}

// changeNear makes a change, waits for it if asked to, and prints the result.
func changeNear(ctx context.Context, env *environment, f *changeFlags, want admin.NearRequest) error {
	if want.Name != nil && *want.Name == "" { // an unset shell variable must not turn all off
		return misusef("the name of the keyspace or prefix is empty")
	}
	client, err := f.client(env)
	if err != nil {
		return err
	}
	answer, err := client.ChangeNear(ctx, want)
	changed := answer.Value
	if err == nil && f.Wait {
		changed, err = client.AwaitNearChange(ctx, changed, f.waiting(env))
	}
	if err != nil {
		return err
	}
	if f.JSON {
		return encodeJSON(env.stdout, changed)
	}
	_, err = io.WriteString(env.stdout, describeNearChange(changed))
	return err
}

// describeNearChange says for each record of a change how far it is, and what a write costs.
func describeNearChange(changed admin.NearList) string {
	if len(changed.Records) == 0 {
		return nothingIsNear
	}
	var text strings.Builder
	for _, r := range changed.Records {
		keys := display.Printable(r.Keys.String())
		if r.LeaseMS > 0 {
			keys += " with a lease of " + formatLease(r.LeaseMS)
		}
		fmt.Fprintf(&text, "the near cache is %s for %s, epoch %d\n", r.State, keys, changed.Epoch)
		text.WriteString(writeCost(r, changed.NoWait) + "\n")
	}
	return text.String()
}

const nothingIsNear = "nothing is near\n"

func writeCost(r admin.NearRecord, noWait bool) string {
	what := "its rows"
	if r.Kind() == nearcache.Plain {
		what = "plain keys with this prefix"
	}
	switch wait := formatLease(r.WritesMS); {
	case r.WritesMS == 0:
		return "writes of " + what + " do not wait"
	case noWait:
		return fmt.Sprintf("this sidecar has near_writes: nowait, so its writes of %s do not wait, and reads can be "+
			"%s old", what, wait)
	case r.WritesMS > r.LeaseMS:
		return fmt.Sprintf("each write of %s takes %s longer until the change has settled", what, wait)
	default:
		return fmt.Sprintf("each write of %s takes %s longer", what, wait)
	}
}

// formatLease prints milliseconds as the commands take them, and 0 as "-".
func formatLease(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return time.Duration(math.Round(ms * float64(time.Millisecond))).String()
}

// Run lists the records.
func (c *nearListCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.Near(ctx) // before any wait, which would retry at a wrong address
	if err == nil && c.Wait {
		if err := client.AwaitNear(ctx, c.waiting(env)); err != nil {
			return err
		}
		answer, err = client.Near(ctx)
	}
	switch {
	case c.JSON && answer.JSON != nil:
		return writeJSON(env.stdout, answer.JSON)
	case err != nil:
		return err
	case len(answer.Value.Records) == 0:
		_, err = io.WriteString(env.stdout, nothingIsNear)
		return err
	}
	table := display.NewTable("KEYS", "STATE", "LEASE", "WRITES WAIT", "IN THE FILE")
	for _, r := range answer.Value.Records {
		wait := formatLease(r.WritesMS)
		if answer.Value.NoWait && r.WritesMS > 0 {
			wait = "- (nowait)"
		}
		table.Add(r.Keys.String(), r.State, formatLease(r.LeaseMS), wait, formatLease(r.FileMS))
	}
	if err := display.WriteTables(env.stdout, table); err != nil {
		return err
	}
	for _, r := range answer.Value.Records {
		if r.Obstacle != "" {
			printWarning(env, fmt.Sprintf("the change of %v is held up: %s", r.Keys, r.Obstacle))
		}
	}
	return nil
}
