package main

import (
	"context"
	"strings"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

// mgetTurns is how often each MGET is asked per round.
const mgetTurns = 8

// mget compares MGET over all servers with the same MGET on one redis-server that holds all the keys.
func (r *testbed) mget(ctx context.Context) ([]gauge.Figure, error) {
	single, err := r.StartRedis(ctx)
	if err != nil {
		return nil, err
	}
	keys := numbered("key:", keyCount)
	value := strings.Repeat("v", valueBytes)
	rival, err := r.rival(ctx, mgetMbufs, func(p *proxy) (float64, error) {
		a, err := newMGetAsker(ctx, p.addr, keys, value)
		if err != nil {
			return 0, err
		}
		defer a.conn.Hangup()
		return a.median(mgetTurns)
	})
	if err != nil {
		return nil, err
	}
	asked := []struct {
		what, addr string
		keys       []string
	}{
		{"10k", r.subject.addr, keys}, {"10k on one server", single.Addr(), keys},
		{"1k", r.subject.addr, keys[:1000]}, {"1k on one server", single.Addr(), keys[:1000]},
		{"10k of the rival", rival.addr, keys},
	}
	var askers []*asker
	for _, a := range asked {
		one, err := newMGetAsker(ctx, a.addr, a.keys, value)
		if err != nil {
			return nil, err
		}
		defer one.conn.Hangup()
		askers = append(askers, one)
	}
	rounds := bench.Rounds{Count: r.o.Rounds, WarmUp: 1}
	times, err := bench.Interleave(rounds, len(askers), func(i int) (float64, error) {
		took, err := askers[i].median(mgetTurns)
		return took, failureOf("MGET, "+asked[i].what, err)
	})
	if err != nil {
		return nil, err
	}
	many, manyOnOne, few, fewOnOne, ofRival := times[0], times[1], times[2], times[3], times[4]
	const ms = "%.2f : %.2f ms"
	return []gauge.Figure{
		bench.Compare("time of 10,000 keys : on one server", gauge.Limit{Most: 2.5}, many, manyOnOne, ms),
		bench.Compare("time of 10,000 keys : 1,000 keys", gauge.Limit{Most: 12}, many, few, ms),
		bench.Compare("time of 1,000 keys : on one server", gauge.Limit{}, few, fewOnOne, ms),
		bench.Compare("time of 10,000 keys : "+rival.name, gauge.Limit{}, many, ofRival, ms).Against(rival.settings),
	}, nil
}

// newMGetAsker writes the value under each key, and returns an asker that reads them all with one MGET.
func newMGetAsker(ctx context.Context, addr string, keys []string, value string) (*asker, error) {
	if err := fill(ctx, addr, value, keys); err != nil {
		return nil, err
	}
	return newAsker(ctx, addr, append([]string{"MGET"}, keys...), mgetReply(len(keys), value))
}

func mgetReply(n int, value string) []byte {
	reply := resp.AppendArray(nil, n)
	for range n {
		reply = resp.AppendBulk(reply, value)
	}
	return reply
}

// asker sends the same request again and again, one at a time.
type asker struct {
	conn      *gauge.Conn
	raw, want []byte
}

func newAsker(ctx context.Context, addr string, command []string, want []byte) (*asker, error) {
	c, err := gauge.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &asker{c, resp.AppendCommandString(nil, command...), want}, nil
}

func (a *asker) ask() error {
	if err := a.conn.Send(a.raw); err != nil {
		return err
	}
	return a.conn.Expect(a.want)
}

// median asks n times and returns the median time, in ms.
func (a *asker) median(n int) (float64, error) {
	times, err := bench.Repeat(n, func() (float64, error) { return bench.Millis(a.ask) })
	return gauge.Median(times), err
}
