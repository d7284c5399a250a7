package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"ringside/internal/rig/internal/slots"
)

type options struct {
	beforeFaults bool
	resume       bool
	revision     string
}

func main() {
	var o options
	flag.BoolVar(&o.beforeFaults, "before-faults", false, "test: leave out what faults runs under the race detector")
	flag.BoolVar(&o.resume, "resume", false, "soak: leave out what has passed in the last whole run, and keep its seed")
	flag.StringVar(&o.revision, "revision", "", "soak: the commit to record with each pass")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := command(ctx, o, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
		os.Exit(1)
	}
}

func command(ctx context.Context, o options, args []string) error {
	if len(args) == 0 || !slices.Contains([]tier{fast, standard, faults, soak, "list"}, tier(args[0])) {
		return errors.New("usage: runner [OPTION]... fast|test|faults|soak|list [./PACKAGE]... [FLAGS OF go test]")
	}
	patterns, flags := splitArgs(args[1:])
	if args[0] == "list" {
		return list(patterns)
	}
	r := run{tier: tier(args[0]), flags: flags, journal: newJournal("", o.revision)}
	suites, err := findSuites(r.tier, patterns, o.beforeFaults)
	if err != nil {
		return err
	}
	if len(suites) == 0 && !o.beforeFaults {
		return fmt.Errorf("%s has no test in the tier %s", strings.Join(patterns, " "), r.tier)
	}
	if r.tier != soak {
		return r.execute(ctx, suites)
	}
	return r.soak(ctx, suites, o.resume, len(args) == 1)
}

// soak keeps a journal only of a whole or resumed run, so that a developer can try a fix in between.
func (r *run) soak(ctx context.Context, suites []suite, resume, whole bool) (err error) {
	if resume && len(r.flags) > 0 {
		return errors.New("a resumed run takes no flags of go test, since a part of a test would count as the whole")
	}
	if resume || whole {
		r.journal.path = filepath.Join(outputDir, "soak.json")
	}
	var notes strings.Builder
	if resume {
		if suites, err = r.journal.resume(&notes, suites); err != nil {
			return err
		}
	}
	if err := r.journal.save(); err != nil {
		return err
	}
	fmt.Fprintf(&notes, "the seed of this run: %s=%s\n", slots.SoakVar, r.journal.Seed)
	fmt.Print(&notes)
	err = r.execute(ctx, suites)
	fmt.Print(&notes) // a reader of a long log sees its end
	return errors.Join(err, r.journal.err)
}

// execute builds and runs the suites, and prints the summary.
func (r *run) execute(ctx context.Context, suites []suite) error {
	began := time.Now()
	if err := build(ctx, suites); err != nil {
		return err
	}
	fmt.Printf("built %d test binaries in %.0f s, %.0f CPU-s\n",
		len(suites), time.Since(began).Seconds(), childrenCPU().Seconds())
	results, err := r.all(ctx, suites)
	return errors.Join(err,
		reportTimes(os.Stdout, filepath.Join(outputDir, string(r.tier)+".times"), results),
		summarize(os.Stdout, results, time.Since(began)))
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
	for _, t := range []tier{standard, faults, soak} {
		suites, err := findSuites(t, patterns, false)
		if err != nil {
			return err
		}
		for _, s := range suites {
			for _, x := range s.tests {
				fmt.Printf("%s\t%s\t%s\n", t, s, x.name)
			}
		}
	}
	return nil
}
