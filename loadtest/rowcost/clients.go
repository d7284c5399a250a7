package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// clients are connections, each for one goroutine.
type clients []*gauge.Conn

// dial connects n clients to the first few sidecars in turn, until the measure ends.
func (r *rig) dial(ctx context.Context, n, few int) (clients, error) {
	var addrs []string
	for _, s := range r.cluster.Sidecars[:few] {
		addrs = append(addrs, s.Redis)
	}
	return r.Dial(ctx, n, addrs...)
}

// together runs n parts at the same time. It returns what the shard was asked meanwhile, and how long they took.
func (r *rig) together(ctx context.Context, n int, part func(i int) error) (_ asked, took time.Duration, _ error) {
	was, now, err := bench.Around(func() (asked, error) { return r.asked(ctx) }, func() (err error) {
		took, err = bench.Together(n, part)
		return err
	})
	return asked{now.loads - was.loads, now.rows - was.rows, now.statements - was.statements}, took, err
}

// read gets a row and checks the reply.
func read(c *gauge.Conn, id int) error {
	reply, err := c.Ask("GET", key(id))
	if err != nil {
		return err
	}
	return isRow(reply, id)
}

// isRow says what is wrong with the reply to a GET of a row that is there.
func isRow(reply []byte, id int) error {
	for i := range reply {
		if reply[i] == '\n' {
			if want := fmt.Sprintf(`{"id":%d,`, id); len(reply) > i+1+len(want) && string(reply[i+1:i+1+len(want)]) == want {
				return nil
			}
			break
		}
	}
	return fmt.Errorf("user:%d is %.80q", id, reply)
}

func key(id int) string { return fmt.Sprintf("user:%d", id) }

// p50 is the median of times, in ms.
func p50(times [][]time.Duration) float64 {
	all := slices.Concat(times...)
	slices.Sort(all)
	return all[len(all)/2].Seconds() * 1e3
}
