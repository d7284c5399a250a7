package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := command(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
		os.Exit(1)
	}
}

func command(ctx context.Context, args []string) error {
	if len(args) == 0 || !slices.Contains([]tier{fast, standard, soak, "list"}, tier(args[0])) {
		return errors.New("usage: runner fast|test|soak|list [./PACKAGE]... [FLAGS OF go test]")
	}
	patterns, flags := splitArgs(args[1:])
	if args[0] == "list" {
		return list(patterns)
	}
	r := run{tier: tier(args[0]), flags: flags}
	began := time.Now()
	suites, err := findSuites(r.tier, patterns)
	if err != nil {
		return err
	}
	if len(suites) == 0 {
		return fmt.Errorf("%s has no test in the tier %s", strings.Join(patterns, " "), r.tier)
	}
	if err := build(ctx, suites); err != nil {
		return err
	}
	fmt.Printf("built %d test binaries in %.0f s\n", len(suites), time.Since(began).Seconds())
	results, err := r.all(ctx, suites)
	return errors.Join(err, summarize(os.Stdout, results, time.Since(began)))
}

// splitArgs returns the leading packages, and the flags in the form that a test binary takes.
func splitArgs(args []string) (patterns, flags []string) {
	for _, arg := range args {
		switch {
		case strings.HasPrefix(arg, "-"):
			flags = append(flags, "-test."+strings.TrimLeft(arg, "-"))
		case flags == nil:
			patterns = append(patterns, arg)
		default:
			flags = append(flags, arg)
		}
	}
	if patterns == nil {
		patterns = []string{"./..."}
	}
	return patterns, flags
}

func list(patterns []string) error {
	suites, err := findSuites(both, patterns)
	for _, s := range suites {
		for _, x := range s.tests {
			fmt.Printf("%s\t%s\t%s\n", x.tier, s, x.name)
		}
	}
	return err
}
