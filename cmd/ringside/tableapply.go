package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/doctor"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/sidecar/admin"
)

// examineTimeout is the default of doctor's --timeout.
const examineTimeout = 20 * time.Second

type tableApplyCmd struct {
	Admin     adminFlags    `embed:""`
	WaitLimit time.Duration `default:"1h" placeholder:"1h" help:"Stop waiting for a change after this long; it continues (default: 1h)."`
}

// Run makes the changes that doctor proposes, one after another, and returns when the last has ended.
func (c *tableApplyCmd) Run(ctx context.Context, env *environment) error {
	cfg, err := c.Admin.file(env)
	if err != nil {
		return err
	} else if cfg == nil {
		return misusef("name the sidecar's configuration file with -c FILE")
	}
	quietRedis()
	report, err := doctor.Examine(ctx, cfg, c.Admin.Config, 0, examineTimeout)
	if err != nil {
		return err
	}
	p := report.Proposal
	if err := applicable(p); err != nil {
		return fmt.Errorf("nothing was changed: %w: `ringside doctor` says more", err)
	}
	if len(p.Commands) == 0 {
		_, err := fmt.Fprintln(env.stdout, "nothing was changed: no further table needs to be placed")
		return err
	}
	if r := p.Rehearsal; r != nil && r.Missing == "" && !r.Relieves {
		printWarning(env, "by the recorded statements, more shards would not relieve the home shard: see `ringside doctor`")
	}
	return c.carryOut(ctx, env, ordersOf(p))
}

// carryOut prints the outcome of each order, and then the notes that still hold.
//
// The answer to an order that shards tables has a note for each foreign key to or from a table that a later order will
// shard. So those notes come from a dry run, when all orders have ended.
func (c *tableApplyCmd) carryOut(ctx context.Context, env *environment, orders []tableOrder) error {
	flags := changeFlags{Admin: c.Admin, Wait: true, WaitLimit: c.WaitLimit}
	client, err := flags.client(env)
	if err != nil {
		return err
	}
	var notes []string
	for _, order := range orders {
		answer, err := order.send(ctx, client, false)
		if err != nil {
			return err
		}
		change, err := client.AwaitTable(ctx, answer.Value, order.kind, flags.waiting(env))
		if err != nil {
			return err
		}
		if err := order.printOutcome(env, change); err != nil {
			return err
		}
		if order.kind == admin.TableReference {
			notes = append(notes, change.Notes...)
		}
	}
	for _, order := range orders {
		if order.kind != admin.TableSharded {
			continue
		}
		left, err := order.send(ctx, client, true)
		if err != nil {
			return fmt.Errorf("the tables are placed, but it is not known whether their rows can move: %w", err)
		}
		notes = append(notes, left.Value.Notes...)
	}
	return printLines(env, "note: ", abridgeNotes(notes, "`ringside doctor --json`"))
}

// ordersOf returns one order for the reference tables, and then one for each shard key column.
func ordersOf(p *doctor.Proposal) (orders []tableOrder) {
	if len(p.Reference) > 0 {
		tables := each.Map(p.Reference, display.PlainName)
		orders = append(orders, tableOrder{tables: tables, kind: admin.TableReference, counted: true})
	}
	byColumn := map[string][]string{}
	for _, t := range p.Sharded {
		byColumn[t.By] = append(byColumn[t.By], display.PlainName(t.Name))
	}
	for _, by := range slices.Sorted(maps.Keys(byColumn)) {
		orders = append(orders, tableOrder{tables: byColumn[by], kind: admin.TableSharded, column: by, counted: true})
	}
	return orders
}

// applicable says why a proposal, which may be nil, needs the user's work first.
func applicable(p *doctor.Proposal) error {
	switch {
	case p == nil:
		return errors.New("there is no proposal")
	case len(p.Blocking) > 0:
		return fmt.Errorf("tables refer to sharded ones and lack the shard key (%s)", strings.Join(p.Blocking, ", "))
	case len(p.Keyspaces) > 0:
		return fmt.Errorf("keyspaces find rows by another column than the shard key (%s)", strings.Join(p.Keyspaces, ", "))
	}
	return nil
}
