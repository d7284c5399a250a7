package main

import (
	"context"
	"time"

	"ringside/loadtest/gauge"
)

// Readers who come at the same time, and the cold rows that they want.
const (
	herdReaders = 2000
	herdRows    = 20
)

// herd lets 2,000 clients of all sidecars read 20 cold rows at the same moment, and counts the rows that the shard was asked for.
func (r *rig) herd(ctx context.Context) ([]gauge.Figure, error) {
	all, err := r.dial(ctx, herdReaders, sidecars)
	if err != nil {
		return nil, err
	}
	var perRow, statements, took []float64
	for range r.o.Rounds {
		first, err := r.fresh(herdRows)
		if err != nil {
			return nil, err
		}
		cost, lasted, err := r.together(ctx, len(all), func(i int) error {
			return read(all[i], first+(i/sidecars)%herdRows) // each row by clients of every sidecar
		})
		if err != nil {
			return nil, err
		}
		perRow = append(perRow, float64(cost.rows)/herdRows)
		statements = append(statements, float64(cost.loads))
		took = append(took, float64(lasted/time.Millisecond))
	}
	return []gauge.Figure{
		gauge.Judge("2,000 readers of 20 cold rows, 4 sidecars: rows asked of the shard for each", gauge.Limit{Most: 1.05}, perRow,
			"%.0f statements; %.0f ms until all had theirs", gauge.Median(statements), gauge.Median(took)),
	}, nil
}
