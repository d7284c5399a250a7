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
	flags := func(tables []string) tableFlags {
		return tableFlags{Tables: tables, Change: changeFlags{Admin: c.Admin, Wait: true, WaitLimit: c.WaitLimit}}
	}
	if reference := slices.Clone(p.Reference); len(reference) > 0 {
		makePlain(reference)
		if err := (&tableReferenceCmd{Flags: flags(reference)}).Run(ctx, env); err != nil {
			return err
		}
	}
	byColumn := map[string][]string{}
	for _, t := range p.Sharded {
		byColumn[t.By] = append(byColumn[t.By], display.PlainName(t.Name))
	}
	for _, column := range slices.Sorted(maps.Keys(byColumn)) {
		if err := (&tableShardCmd{By: column, Flags: flags(byColumn[column])}).Run(ctx, env); err != nil {
			return err
		}
	}
	return nil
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
