package main

import (
	"context"
	"errors"
	"fmt"

	"ringside/loadtest/gauge"
)

// nearOthers measures keys that are not near on a sidecar that has a near keyspace and a near prefix. It compares them
// with a sidecar that has neither, and with the program of --before.
func (r *testbed) nearOthers(ctx context.Context) (list []gauge.Figure, err error) {
	orders, _, err := r.near.rows(ctx, orderKey)
	if err != nil {
		return nil, err
	}
	var gets, sets []exchange
	for _, key := range numbered("key:", r.o.Scaled(keyCount)) {
		value := padded(key, valueBytes)
		gets, sets = append(gets, getOf(key, value)), append(sets, setOf(key, value))
	}
	all, names := []endpoint{r.near.on.endpoint(), r.near.off.endpoint()}, []string{"near on", "near off"}
	if r.near.before != nil {
		all, names = append(all, r.near.before.endpoint()), append(names, "before")
	}
	// The rows come first, so that all clusters cache them at the same time, and refresh them in the same rounds.
	for _, c := range []struct {
		name             string
		prepare, choices []exchange
	}{{"row", orders, orders}, {"GET", sets, gets}, {"SET", nil, sets}} {
		for _, e := range all {
			err = errors.Join(err, sendAll(ctx, e.addr, c.prepare))
		}
		if err != nil {
			return list, err
		}
		for _, pipeline := range []int{1, 16} {
			got, err := r.alternate(ctx, c.choices, pipeline, all...)
			if err != nil {
				return list, err
			}
			for i := 1; i < len(all); i++ {
				load := fmt.Sprintf("%s, P=%d, ", c.name, pipeline)
				list = append(list,
					compareRates(load+"throughput : "+names[i], gauge.Limit{Least: 0.97}, got[0], got[i]),
					compareCosts(load+"processor time : "+names[i], gauge.Limit{Most: 1.03}, got[0], got[i]))
			}
		}
	}
	return list, nil
}
