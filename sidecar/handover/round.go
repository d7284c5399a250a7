package handover

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

const (
	pageKeys = 1000 // COUNT of SCAN
	// scanShare is what a key that is only looked at costs of Config.Rate, so that a large server that gives up little is not kept busy by SCAN.
	scanShare = 0.1
)

// round goes through all keys of the source once, by t. found is how many it had something to do with. After a failure of one new owner it goes on
// with the keys of the others.
func (d *driver) round(ctx context.Context, from *redis.Client, t *topology.Topology, round int) (found int, err error) {
	p := &pages{d: d, t: t, at: topology.Handed, round: round, failed: map[string]error{}}
	cursor, placer := uint64(0), newPlacer(t)
	var strays tally
	for {
		step, cancel := context.WithTimeout(ctx, d.c.cfg.StepTimeout)
		names, next, err := from.Scan(step, cursor, "", pageKeys).Result()
		cancel()
		if err != nil {
			return found, serverError(d.h.From, err)
		}
		to := map[string][]*item{}
		busy := 0
		for _, name := range names {
			switch duty, owner := placer.duty(d.h, name); duty {
			case carry:
				to[owner] = append(to[owner], &item{key: name})
				busy++
			case stray:
				strays.add(name)
			}
		}
		d.set(func(p *Progress) { p.Scanned += int64(len(names)) })
		found += busy
		if !d.pace.wait(ctx, float64(busy)+scanShare*float64(len(names))) {
			return found, context.Cause(ctx)
		}
		p.work(ctx, to)
		if ctx.Err() != nil {
			return found, context.Cause(ctx)
		}
		if cursor = next; cursor == 0 {
			break
		}
	}
	d.c.metrics.rounds.Inc()
	d.set(func(p *Progress) { p.Rounds++ })
	if found == 0 {
		d.noteStrays(strays.strays())
	}
	if err := p.failure(); err != nil || found == 0 {
		return found, err
	}
	d.set(func(p *Progress) { p.Err = nil })
	if p.left > 0 { // to others who hold the lease, or until a topology has come here too
		_ = wait.Sleep(ctx, tryPause)
	}
	return found, nil
}

// pages is the work of one round.
type pages struct {
	d     *driver
	t     *topology.Topology
	at    topology.Step
	round int

	mu     sync.Mutex       // guards the following
	failed map[string]error // by server: it is left alone for the rest of the round
	left   int              // keys that need another round
}

// work does what is to be done with a page of keys, and returns when it is done.
func (p *pages) work(ctx context.Context, to map[string][]*item) {
	var jobs errgroup.Group
	jobs.SetLimit(p.d.c.cfg.Parallel)
	for owner, items := range to {
		for len(items) > 0 {
			n := min(len(items), p.d.c.cfg.Batch)
			some := items[:n]
			items = items[n:]
			jobs.Go(func() error {
				p.carry(ctx, owner, some)
				return nil
			})
		}
	}
	_ = jobs.Wait() // failures are kept by server
}

func (p *pages) carry(ctx context.Context, to string, items []*item) {
	p.mu.Lock()
	failed := p.failed[to]
	p.mu.Unlock()
	if failed != nil {
		return
	}
	c := p.d.c
	r := route{p.d.h, to}
	err := c.carryAt(ctx, p.t, r, p.at, longer(c.cfg.LeaseTTL, p.round), items)
	if err != nil {
		p.fail(to, err)
		return
	}
	var carried int64
	left := 0
	for _, it := range items {
		switch it.end {
		case endSettled:
			if it.stored {
				carried++
			}
		case endRefused:
			p.fail(to, verdict(r, it))
		default:
			left++
		}
	}
	p.d.set(func(p *Progress) { p.Carried += carried })
	p.mu.Lock()
	p.left += left
	p.mu.Unlock()
}

func (p *pages) fail(server string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed[server] = err
}

func (p *pages) failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Join(slices.Collect(maps.Values(p.failed))...)
}
