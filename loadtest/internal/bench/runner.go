package bench

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
)

// Program declares a benchmark program.
type Program struct {
	Name, About string
	Ratios      string         // of what to what, for the report's heading
	Flags       any            // a pointer to the program's flags, as kong takes it
	Options     *gauge.Options // the part of Flags that all programs have
	// ManyClients raises the limit of descriptors, for the servers too.
	ManyClients bool
	// Start starts what the measures share. It may be nil.
	Start func(context.Context) error
	// Measures run in this order, whatever the order of --only.
	Measures []gauge.Measure
	// Groups are more names for --only: a group "g" selects the measures "g-*".
	Groups []string
}

// names returns what --only accepts.
func (p *Program) names() []string {
	names := each.Map(p.Measures, func(m gauge.Measure) string { return m.Name })
	return append(names, p.Groups...)
}

// withMembers adds the measures of the selected groups.
func (p *Program) withMembers(only []string) []string {
	for _, m := range p.Measures {
		if group, _, _ := strings.Cut(m.Name, "-"); slices.Contains(p.Groups, group) && slices.Contains(only, group) {
			only = append(only, m.Name)
		}
	}
	return only
}

// Runner owns a program's processes, connections and files. It is not safe for concurrent use.
type Runner struct {
	Binary string    // the ringside program under test
	Dir    string    // a temporary folder
	Log    io.Writer // shown with --verbose

	cleanups []func() error
}

// Main runs p until it is done or interrupted, and exits. It sets the fields of r before it calls p.Start.
func (r *Runner) Main(p *Program) {
	gauge.Suite{
		Name: p.Name, About: p.About, Flags: p.Flags, Options: p.Options, Names: p.names(),
		Start: func(ctx context.Context, log io.Writer) ([]gauge.Measure, string, func() error, error) {
			r.Log, p.Options.Only = log, p.withMembers(p.Options.Only)
			err := r.open(ctx, p)
			return p.Measures, p.Ratios, r.Close, err
		},
	}.Main()
}

func (r *Runner) open(ctx context.Context, p *Program) (err error) {
	if p.ManyClients {
		if err := gauge.RaiseDescriptorLimit(); err != nil {
			return err
		}
	}
	if r.Dir, err = os.MkdirTemp("", p.Name+"-"); err != nil {
		return err
	}
	r.Defer(func() error { return os.RemoveAll(r.Dir) })
	if r.Binary, err = p.Options.Build(ctx, r.Dir); err == nil && p.Start != nil {
		err = p.Start(ctx)
	}
	if err != nil {
		return errors.Join(err, r.Close())
	}
	return nil
}

// Defer has Close call cleanup.
func (r *Runner) Defer(cleanup func() error) { r.cleanups = append(r.cleanups, cleanup) }

// Close calls each cleanup once, the last one first.
func (r *Runner) Close() error { return r.closeFrom(0) }

func (r *Runner) closeFrom(first int) (err error) {
	for _, cleanup := range slices.Backward(r.cleanups[first:]) {
		err = errors.Join(err, cleanup())
	}
	r.cleanups = r.cleanups[:first]
	return err
}

// Scoped returns a measure at whose end r stops what the measure has started, so that it disturbs no later one.
func (r *Runner) Scoped(name string, run func(context.Context) ([]gauge.Figure, error)) gauge.Measure {
	return gauge.Measure{Name: name, Run: func(ctx context.Context) ([]gauge.Figure, error) {
		first := len(r.cleanups)
		figures, err := run(ctx)
		return figures, errors.Join(err, r.closeFrom(first))
	}}
}

// OnDemand makes the first of the measures that runs call start. If that fails, they all fail with its error.
func OnDemand(start func(context.Context) error, measures ...gauge.Measure) []gauge.Measure {
	var once sync.Once
	var err error
	for i, m := range measures {
		measures[i].Run = func(ctx context.Context) ([]gauge.Figure, error) {
			if once.Do(func() { err = start(ctx) }); err != nil {
				return nil, err
			}
			return m.Run(ctx)
		}
	}
	return measures
}
