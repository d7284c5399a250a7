package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type balancerCmd struct {
	On     balancerOnCmd     `cmd:"" help:"Start moves automatically, one at a time, when a shard stays overloaded."`
	Off    balancerOffCmd    `cmd:"" help:"Stop starting moves. A running move continues."`
	Status balancerStatusCmd `cmd:"" help:"Show each shard's load and share, the last move, and hot keys."`
}

type balancerOnCmd struct{ queryFlags }

// Run switches the balancer on.
func (c *balancerOnCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	return c.switchBalancer(ctx, env, client, true)
}

type balancerOffCmd struct{ queryFlags }

// Run switches the balancer off.
func (c *balancerOffCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	return c.switchBalancer(ctx, env, client, false)
}

func (f queryFlags) switchBalancer(ctx context.Context, env *environment, client *adminclient.Client, on bool) error {
	answer, err := client.SwitchBalancer(ctx, on)
	if err != nil {
		return err
	}
	if f.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	text := "the balancer is off"
	if last := answer.Value.LastMove; on {
		text = "the balancer is on: `ringside balancer status` shows what it does"
	} else if last != nil && last.State == "running" {
		text += fmt.Sprintf("; its move %d goes on (%s): `ringside move cancel %[1]d` stops it", last.ID, last.What)
	}
	_, err = fmt.Fprintln(env.stdout, display.Printable(text))
	return err
}

type balancerStatusCmd struct{ queryFlags }

// Run shows what the balancer does.
func (c *balancerStatusCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.Balancer(ctx)
	if err != nil {
		return err
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	return printBalancer(env.stdout, answer.Value)
}

func printBalancer(w io.Writer, b admin.BalancerStatus) error {
	var text strings.Builder
	say := func(format string, args ...any) {
		text.WriteString(display.Printable(display.OneLine(fmt.Sprintf(format, args...))) + "\n")
	}
	switch {
	case !b.On:
		say("the balancer is off: %s", b.Why)
	case b.Sidecar == "":
		say("the balancer is on: %s", b.Why)
	default:
		say("the balancer is on, run by sidecar %s", b.Sidecar)
		say("%s: %s", b.State, b.Why)
	}
	if m := b.LastMove; m != nil {
		state := m.State
		if m.Why != "" {
			state += " (" + m.Why + ")"
		}
		say("last move: %d, started %s, %s: %s", m.ID, m.Started.Local().Format(time.DateTime), state, m.What)
	}
	for _, spot := range b.Hot {
		say("warning: %v", spot.Problem())
	}
	if len(b.Shards) > 0 {
		say("%v", b.Load)
		text.WriteString("\n")
	}
	if _, err := io.WriteString(w, text.String()); err != nil {
		return err
	}
	shards := display.NewTable("SHARD", "WEIGHT", "LOAD/S", "SHARE/S", "DEVIATION", "NOT MOVABLE/S")
	for _, s := range b.Shards {
		deviation := "-"
		if s.Share > 0 {
			deviation = fmt.Sprintf("%+.0f%%", 100*(s.Load/s.Share-1))
		}
		shards.Add(s.Name, s.Weight, fmt.Sprintf("%.1f", s.Load), fmt.Sprintf("%.1f", s.Share), deviation,
			fmt.Sprintf("%.1f", s.Fixed))
	}
	return display.WriteTables(w, shards)
}
