package main

import (
	"context"
	"io"
	"slices"

	"ringside/loadtest/gauge"
)

// options are the flags.
type options struct {
	gauge.Options
	Before   string `help:"Another ringside program, measured in the same rounds in place of twemproxy: what a change has brought." type:"path"`
	MbufSize int    `help:"Size of twemproxy's buffers, in bytes. Default: for each measure, the size that does best in a trial."`
	BasePort int    `default:"18000" help:"First of the ports of the cluster that row hits are measured on; with --before, a second cluster begins 500 higher."`
}

func main() {
	var o options
	gauge.Suite{
		Name: "sidebyside", About: "Measures ringside beside twemproxy.", Flags: &o, Options: &o.Options, Names: names(),
		Start: func(ctx context.Context, _ io.Writer) ([]gauge.Measure, string, func() error, error) {
			r, err := newRig(ctx, o)
			if err != nil {
				return nil, "", nil, err
			}
			if slices.Contains(o.Only, nearGroup) {
				for _, m := range nearMeasures() {
					o.Only = append(o.Only, m.name)
				}
			}
			var list []gauge.Measure
			for _, m := range measures() {
				list = append(list, gauge.Measure{Name: m.name, Run: func(ctx context.Context) ([]gauge.Figure, error) { return m.run(ctx, r) }})
			}
			return list, "ringside : " + r.rivalName() + " unless named", r.stop, nil
		},
	}.Main()
}

// measure is one part of the table.
type measure struct {
	name string
	run  measureFunc
}

type measureFunc func(ctx context.Context, r *rig) ([]gauge.Figure, error)

func measures() []measure {
	all := []measure{}
	for _, m := range requestMeasures() {
		all = append(all, measure{m.name, m.run})
	}
	all = append(all, measure{"rows", rowHits}, measure{"whole", wholeDatabase}, measure{"tls", overTLS},
		measure{"mget", mget}, measure{"large", largeValues}, measure{"idle", idleClients}, measure{"allocations", allocations})
	return append(all, nearMeasures()...)
}

// nearGroup is what --only takes for all of nearMeasures.
const nearGroup = "near"

func nearMeasures() []measure {
	return []measure{
		{"near-reads", withNear(nearReads)}, {"near-key", withNear(nearHotKey)}, {"near-writes", withNear(nearWrites)},
		{"near-others", withNear(nearOthers)}, {"near-memory", withNear(nearMemory)},
	}
}

func names() []string {
	var list []string
	for _, m := range measures() {
		list = append(list, m.name)
	}
	return append(list, nearGroup)
}
