package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type moveCmd struct {
	Plan   movePlanCmd   `cmd:"" help:"Preview a move and list what blocks it."`
	Start  moveStartCmd  `cmd:"" help:"Start moving rows between shards."`
	Status moveStatusCmd `cmd:"" help:"Show the progress of recent moves."`
	Cancel moveCancelCmd `cmd:"" help:"Cancel the parts of a move that are not yet committed."`
	Verify moveVerifyCmd `cmd:"" help:"Check that every row is on the shard that owns it."`
}

// whichFlags say what is to be moved, and how fast.
type whichFlags struct {
	Vnodes string `placeholder:"A-B" help:"Range of vnodes to move; needs --to."`
	To     string `type:"name" placeholder:"NAME" help:"The destination shard."`
	By     string `enum:"vnodes,load" default:"vnodes" placeholder:"load" help:"What to balance: vnodes, or recent load (default: vnodes)."`
	Rate   int64  `placeholder:"ROWS" help:"Rows to copy per second (default: adapts to the shards' load)."`
}

func (w whichFlags) check() error {
	if (w.Vnodes == "") != (w.To == "") {
		return misusef("--vnodes and --to go together; without both, it is about what the weights ask for")
	}
	if w.By == "load" && w.To != "" {
		return misusef("--by load is about what the weights ask for; --vnodes and --to do not go with it")
	}
	if w.Rate < 0 {
		return misusef("--rate is %d: it must be a positive number of rows a second", w.Rate)
	}
	return nil
}

type movePlanCmd struct {
	Admin adminFlags `embed:""`
	Which whichFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the result as JSON."`
}

// Run shows the plan. It fails if the move would be refused.
func (c *movePlanCmd) Run(ctx context.Context, env *environment) error {
	if err := c.Which.check(); err != nil {
		return err
	}
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	plan, err := client.PlanMove(ctx, adminclient.MoveSelection(c.Which))
	if err != nil {
		return err
	}
	if c.Which.By == "load" && plan.Value.Vnodes == 0 && plan.Value.Load.Sidecars > 0 && !c.JSON {
		if _, err := fmt.Fprintln(env.stdout, display.Printable(plan.Value.Load.String())); err != nil {
			return err
		}
	}
	return showPlan(env, plan, "", c.JSON)
}

// showPlan prints a plan, and fails if the move would be refused. key is the shard key to move; empty for vnodes.
func showPlan(env *environment, plan adminclient.Answer[admin.MovePlan], key string, asJSON bool) error {
	p := plan.Value
	if asJSON {
		if err := writeJSON(env.stdout, plan.JSON); err != nil {
			return err
		}
	} else if err := printPlan(env, p, key); err != nil {
		return err
	}
	if len(p.Refused) > 0 {
		return fmt.Errorf("such a move would be refused (reasons: %d)", len(p.Refused))
	}
	return nil
}

func printPlan(env *environment, p admin.MovePlan, key string) error {
	if p.Vnodes == 0 {
		_, err := fmt.Fprintln(env.stdout, "nothing to move: the shards have what was asked for")
		return err
	}
	flows := display.NewTable("FROM", "TO", "VNODES", "LOAD/S", "ROWS (ABOUT)", "BYTES (ABOUT)")
	what := func(vnodes int) any {
		if key != "" {
			return "key " + shownKey(key)
		}
		return vnodes
	}
	for _, f := range p.Flows {
		flows.Add(f.From, f.To, what(f.Vnodes), fmt.Sprintf("%.1f", f.Load), f.Rows, bytesOf(f.Bytes))
	}
	flows.Add("all", display.Count(p.Parts, "part"), what(p.Vnodes), "", p.Rows, fmt.Sprintf("%s, about %v", bytesOf(p.Bytes), seconds(p.Seconds)))
	refused := messageTable("REFUSED, BECAUSE", p.Refused)
	notes := messageTable("NOTE", abridgeNotes(p.Notes, "--json"))
	if p.Load.Sidecars > 0 { // a sidecar of an earlier build knows only its own load, and does not say so
		notes.Add(p.Load.String())
	}
	shards := display.NewTable("SHARD", "WEIGHT", "VNODES", "THEN", "LOAD/S", "THEN")
	for _, s := range p.Shards {
		shards.Add(s.Name, s.Weight, s.Vnodes, s.VnodesThen, fmt.Sprintf("%.1f", s.Load), fmt.Sprintf("%.1f", s.LoadThen))
	}
	return display.WriteTables(env.stdout, flows, shards, refused, notes)
}

func bytesOf(n int64) string {
	switch {
	case n >= 10<<30:
		return fmt.Sprintf("%d GiB", n>>30)
	case n >= 10<<20:
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d KiB", (n+1023)>>10)
}

func seconds(s float64) time.Duration {
	return (time.Duration(s) * time.Second).Round(time.Second)
}

type moveStartCmd struct {
	Which  whichFlags  `embed:""`
	Change changeFlags `embed:""`
}

// Run starts a move, and with --wait shows how far it is until it has ended.
func (c *moveStartCmd) Run(ctx context.Context, env *environment) error {
	if err := c.Which.check(); err != nil {
		return err
	}
	client, err := c.Change.client(env)
	if err != nil {
		return err
	}
	answer, err := client.StartMove(ctx, adminclient.MoveSelection(c.Which))
	if err != nil {
		return err
	}
	started, body := answer.Value, answer.JSON
	warn(env, started.Warning)
	if !c.Change.JSON {
		vnodes, parts := display.Count(started.Vnodes, "vnode"), display.Count(started.Parts, "part")
		if _, err := fmt.Fprintf(env.stdout, "move %d: %s in %s\n", started.ID, vnodes, parts); err != nil {
			return err
		}
	}
	if c.Change.Wait {
		ended, err := client.AwaitMove(ctx, started.ID, c.Change.waiting(env))
		if err := cmp.Or(err, ended.Err); err != nil {
			return err
		}
		body = ended.JSON
	}
	if c.Change.JSON {
		return writeJSON(env.stdout, body)
	}
	return nil
}

type moveStatusCmd struct{ queryFlags }

// Run shows the latest moves.
func (c *moveStatusCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.Moves(ctx)
	if c.JSON && answer.JSON != nil {
		return writeJSON(env.stdout, answer.JSON)
	}
	if err != nil {
		return err
	}
	if len(answer.Value.Moves) == 0 {
		_, err := fmt.Fprintln(env.stdout, "no moves")
		return err
	}
	parts := display.NewTable("MOVE", "PART", "FROM", "TO", "VNODES", "STATE", "STEP", "COPIED", "OF ABOUT", "ROWS/S", "ETA", "CHANGES", "ATTEMPTS", "BLOCKED", "TOOK", "WHY")
	for _, p := range answer.Value.Moves {
		state, eta := p.State, "-"
		if p.Cancel && !partEnded(p) {
			state += ", cancelling"
		}
		if p.ETA >= 0 {
			eta = seconds(p.ETA).String()
		}
		var what any = p.Vnodes
		if p.ShardKey != "" {
			what = "key " + shownKey(p.ShardKey)
		}
		parts.Add(p.Move, p.Part, p.From, p.To, what, state, p.Activity(), p.Copied, p.Rows, fmt.Sprintf("%.0f", p.Rate), eta, p.Changes, p.Attempts,
			fmt.Sprintf("%.0f ms", p.Blocked), seconds(p.Seconds), display.OneLine(p.Why))
	}
	return display.WriteTables(env.stdout, parts)
}

func partEnded(p admin.MovePart) bool {
	return p.State == "done" || p.State == "cancelled" || p.State == "failed"
}

type moveCancelCmd struct {
	ID int64 `arg:"" help:"The move's id, from ringside move status."`
	changeFlags
}

// Run cancels a move. Parts that are committed stay moved.
func (c *moveCancelCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.CancelMove(ctx, c.ID)
	if err != nil {
		return err
	}
	if c.Wait {
		ended, err := client.AwaitMove(ctx, c.ID, c.waiting(env)) // ended.Err is no failure here: the user asked for it
		if err != nil {
			return err
		}
		if c.JSON {
			return writeJSON(env.stdout, ended.JSON)
		}
		_, err = fmt.Fprintf(env.stdout, "move %d has ended: %s\n", c.ID, ended.Summary)
		return err
	}
	if c.JSON {
		return writeJSON(env.stdout, answer.JSON)
	}
	_, err = fmt.Fprintf(env.stdout, "move %d is being cancelled; parts that are committed stay where they are\n", c.ID)
	return err
}

type moveVerifyCmd struct {
	adminFlags
	Repair bool `help:"First give each vnode exactly one owner, for example after a failover that lost commits."`
	JSON   bool `name:"json" help:"Print the result as JSON."`
}

// Run compares the shards with the map.
func (c *moveVerifyCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	if c.Repair {
		repaired, err := client.RepairShards(ctx)
		if err != nil {
			return err
		}
		for _, text := range repaired.Value.Repaired {
			fmt.Fprintln(env.stderr, "repaired:", display.OneLine(text))
		}
	}
	answer, err := client.VerifyShards(ctx)
	if err != nil {
		return err
	}
	v := answer.Value
	if c.JSON {
		err = writeJSON(env.stdout, answer.JSON)
	} else {
		found := display.NewTable("SHARD", "VNODES", "OVERRIDES", "MOVING", "ROWS", "ASTRAY")
		for _, s := range v.Shards {
			found.Add(s.Name, s.Vnodes, s.Overrides, s.Moving, s.Rows, s.Astray)
		}
		faults := messageTable("FAULT", v.Faults)
		err = display.WriteTables(env.stdout, found, faults)
	}
	for _, index := range v.Unchecked {
		printWarning(env, "not all of "+index+" was searched for duplicates, for lack of time or of a right that status names")
	}
	if err == nil && len(v.Faults) > 0 {
		err = fmt.Errorf("the shards are not as the shard map says, or could not be looked at (faults: %d)", len(v.Faults))
	}
	return err
}
