package main

import (
	"context"
	"errors"
	"time"

	"ringside/internal/each"
	"ringside/loadtest/internal/bench"
)

// A crowd is the clients of one side of a comparison. All crowds draw the same requests.
type crowd []*client

// A send is one request of a client.
type send func(context.Context, *client)

// newCrowd connects cellClients clients, to the DSNs in turn.
func newCrowd(ctx context.Context, r *bench.Runner, dsns ...string) (_ crowd, err error) {
	all := make(crowd, cellClients)
	for i := range all {
		if all[i], err = newClient(ctx, r, dsns[i%len(dsns)], i); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (all crowd) reads() int      { return each.Sum(all, func(c *client) int { return c.reads }) }
func (all crowd) statements() int { return each.Sum(all, func(c *client) int { return c.statements }) }

// send sends the requests that a mix has in so many seconds, at even intervals. A client that is late omits none.
func (all crowd) send(ctx context.Context, m mix, seconds float64) error {
	begun, interval := time.Now(), time.Second/time.Duration(m.rate)
	_, err := bench.Together(len(all), func(i int) error {
		c := all[i]
		for n := i; n < int(seconds*float64(m.rate)) && c.err == nil; n += len(all) {
			time.Sleep(time.Until(begun.Add(time.Duration(n) * interval)))
			sendOne(ctx, c, m.requests)
		}
		return c.err
	})
	return err
}

// sendAll divides the requests among the clients, which send them without a pause.
func (all crowd) sendAll(ctx context.Context, requests []send) error {
	_, err := bench.Together(len(all), func(i int) error {
		c := all[i]
		for n := i; n < len(requests) && c.err == nil; n += len(all) {
			requests[n](ctx, c)
		}
		if c.err != nil { // the other clients may be waiting for its locks
			return errors.Join(c.err, c.conn.Close(ctx))
		}
		return nil
	})
	return err
}
