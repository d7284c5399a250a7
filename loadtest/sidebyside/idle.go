package main

import (
	"context"
	"time"

	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

const (
	idleCount = 10_000
	// idleSettle is how long they have been idle when it is measured.
	idleSettle = 3 * time.Second
)

// idleClients measures what a client costs that has asked once and then says nothing. Each proxy is a fresh one, so that no memory is
// left over from other measures.
func (r *testbed) idleClients(ctx context.Context) ([]gauge.Figure, error) {
	mine, err := r.startRingside(ctx, "ringside", r.Binary, r.addrs, "")
	if err != nil {
		return nil, err
	}
	kib, err := idleMemory(ctx, mine)
	if err != nil {
		return nil, err
	}
	if err := mine.stop(); err != nil {
		return nil, err
	}
	theirs, err := r.startTwemproxy(ctx, idleMbuf)
	if err != nil {
		return nil, err
	}
	rival, err := idleMemory(ctx, theirs)
	if err != nil {
		return nil, err
	}
	return bench.Against(theirs.settings,
		gauge.Judge("KiB resident per idle client", gauge.Limit{Most: 2}, []float64{kib}, "%.2f : %.2f KiB", kib, rival),
	), nil
}

// idleMemory returns by how many KiB the process grows per client.
func idleMemory(ctx context.Context, p *proxy) (float64, error) {
	before, err := gauge.ResidentKiB(p.proc.PID())
	if err != nil {
		return 0, err
	}
	for range idleCount {
		c, err := gauge.Dial(ctx, p.addr)
		if err != nil {
			return 0, err
		}
		defer c.Hangup()
		// Without ask's buffers, of which there would be ten thousand.
		if err := c.Send(resp.AppendCommandString(nil, "GET", "nothing")); err != nil {
			return 0, err
		}
		if err := c.Expect([]byte("$-1\r\n")); err != nil {
			return 0, err
		}
	}
	if err := wait.Sleep(ctx, idleSettle); err != nil {
		return 0, err
	}
	after, err := gauge.ResidentKiB(p.proc.PID())
	return float64(after-before) / idleCount, err
}
