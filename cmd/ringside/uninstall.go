package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"ringside/cmd/ringside/internal/uninstall"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/sidecar/config"
)

type uninstallCmd struct {
	Config string `short:"c" required:"" help:"A sidecar's configuration file." type:"path" placeholder:"FILE"`
	DryRun bool   `help:"Only print the plan."`
	Yes    bool   `short:"y" help:"Do not ask for confirmation."`
}

// Run prints the plan, asks, and carries the plan out.
func (c *uninstallCmd) Run(ctx context.Context, env *environment) error {
	cfg, err := config.Load(c.Config, env.getenv)
	if err != nil {
		return err
	}
	quietRedis() // the plan names each server that does not answer
	d, err := deployment.New(cfg)
	if err != nil {
		return err
	}
	plan, err := uninstall.Survey(ctx, d)
	if err != nil {
		return errUninstallInterrupted
	}
	printUninstallPlan(env.stdout, plan)
	switch err := plan.Err(); {
	case err != nil:
		return err
	case len(plan.Places) == 0:
		fmt.Fprintln(env.stdout, "Nothing of this cluster is installed: there is nothing to remove.")
		return nil
	case c.DryRun:
		fmt.Fprintln(env.stdout, "This was a dry run: nothing was changed.")
		return nil
	case !c.Yes:
		if err := askForYes(ctx, env, "Type yes to remove all this: "); err != nil {
			return err
		}
	}
	if err := plan.Run(ctx, func(place string) { fmt.Fprintf(env.stdout, "done: %s\n", place) }); err != nil {
		return err
	}
	fmt.Fprintln(env.stdout, "\nringside is uninstalled.")
	for _, line := range plan.Whereabouts {
		fmt.Fprintf(env.stdout, "  %s\n", line)
	}
	return nil
}

var errUninstallInterrupted = errors.New("interrupted: nothing was changed")

func printUninstallPlan(w io.Writer, plan *uninstall.Plan) {
	section := func(heading string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(w, "%s:\n  %s\n\n", heading, strings.Join(lines, "\n  "))
		}
	}
	for _, place := range plan.Places {
		lines := each.Map(place.Steps, func(step uninstall.Step) string { return step.What })
		section("To remove from "+place.Name, lines)
	}
	section("Left alone", plan.Left)
	section("Your data stays where it is", plan.Whereabouts)
	section("Before you go on", plan.Warnings)
}

// longestAnswer bounds what is read of the answer, in bytes.
const longestAnswer = 256

// askForYes returns nil if the next line of standard input is "yes".
func askForYes(ctx context.Context, env *environment, prompt string) error {
	fmt.Fprint(env.stdout, prompt)
	defer fmt.Fprintln(env.stdout)
	answer := make(chan string, 1)
	go func() { // a read of standard input cannot be cancelled
		line, _ := bufio.NewReader(io.LimitReader(env.stdin, longestAnswer)).ReadString('\n')
		answer <- line
	}()
	select {
	case <-ctx.Done():
		return errUninstallInterrupted
	case line := <-answer:
		if !strings.EqualFold(strings.TrimSpace(line), "yes") {
			return errors.New("nothing was changed, since the answer was not yes (a script can pass --yes)")
		}
		return nil
	}
}
