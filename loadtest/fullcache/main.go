package main

import (
	"context"
	"errors"
	"fmt"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	Keys    int      `default:"500000" help:"Keys that four servers hold at least. The load has ten times as many."`
	Rate    int      `default:"150000" help:"Requests a second, without the writes that follow misses."`
	Phases  []string `default:"add,weight,drain,kill" enum:"add,weight,drain,kill" help:"They run in this order: ${enum}."`
	Proxies []string `default:"ringside,twemproxy" enum:"ringside,twemproxy" help:"Which to measure: ${enum}."`
}

// AfterApply is called by the parser of the flags. The bounds are promises, so a missed one always fails the run.
func (o *options) AfterApply() error {
	o.Check, o.Rounds = true, 1
	if len(o.Proxies) == 0 {
		return errors.New("--proxies is empty; allowed are ringside and twemproxy")
	}
	if o.Keys < 10_000 || o.Keys > 5_000_000 {
		return fmt.Errorf("--keys is %d; allowed are 10000 to 5000000", o.Keys)
	}
	if o.Rate < 1000 || o.Rate > 10_000_000 {
		return fmt.Errorf("--rate is %d; allowed are 1000 to 10000000", o.Rate)
	}
	return nil
}

// valueSize is the size of all values of a measure.
type valueSize struct {
	name  string
	bytes int
	// memory is a little more than what a key with such a value takes in Redis.
	memory int
}

type program struct {
	bench.Runner
	o options
}

func main() {
	p := &program{}
	p.Main(&bench.Program{
		Name:   "fullcache",
		About:  "Changes a full cache under traffic. It runs once, always as with --check; --keys sets its size.",
		Ratios: "hits : answered reads, in %", Flags: &p.o, Options: &p.o.Options,
		Measures: []gauge.Measure{p.measure(valueSize{"100B", 100, 200}), p.measure(valueSize{"1kB", 1000, 1130})},
	})
}

// measure runs a trial of each proxy, one after the other, so that each has the machine to itself.
func (p *program) measure(size valueSize) gauge.Measure {
	return gauge.Measure{Name: size.name, Run: func(ctx context.Context) (figures []gauge.Figure, err error) {
		var trials []*trial
		for _, name := range p.o.Proxies {
			t := &trial{runner: &p.Runner, o: p.o, size: size, name: name}
			_, failure := p.Scoped(name, func(ctx context.Context) ([]gauge.Figure, error) {
				return nil, t.run(ctx)
			}).Run(ctx)
			if failure != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", name, failure))
			}
			trials = append(trials, t)
		}
		return report(trials), err
	}}
}
