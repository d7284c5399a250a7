package deadlock

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"ringside/internal/wait"
)

const (
	// answerTimeout bounds a round's wait for the shards, and that for the sidecars.
	answerTimeout = 2 * time.Second
	// roundPause is the least time between two rounds, however many event loops ask for them.
	roundPause = 100 * time.Millisecond
	// LongestRound is the time between two rounds when a shard and a sidecar are silent.
	LongestRound = 3*answerTimeout + time.Second
)

// Cluster is what a Detector observes and acts on.
type Cluster interface {
	Shards() []string
	// Query returns the one value of a query. It may outlast ctx.
	Query(ctx context.Context, shard, sql string) ([]byte, error)
	// OwnClients returns those of this sidecar, and AllClients those of all sidecars that answer.
	OwnClients() []Client
	AllClients(ctx context.Context) []Client
	// Break has one of this sidecar's clients break a cycle, unless that client has made progress.
	Break(Client, *Cycle)
}

// Detector looks for the deadlocks of one sidecar's clients.
type Detector struct {
	cluster Cluster
	log     *slog.Logger
	wanted  wait.Trigger
	queries sync.WaitGroup
}

// NewDetector returns a Detector that is idle until Request.
func NewDetector(cluster Cluster, log *slog.Logger) *Detector {
	return &Detector{cluster: cluster, log: log, wanted: wait.NewTrigger()}
}

// Request asks for a round. Any goroutine may call it, and it does not block.
func (d *Detector) Request() {
	d.wanted.Wake()
}

// Run returns when ctx has ended.
func (d *Detector) Run(ctx context.Context) {
	defer d.queries.Wait()
	for wait.Sleep(ctx, roundPause) == nil {
		select {
		case <-d.wanted:
			d.round(ctx)
		case <-ctx.Done():
		}
	}
}

func (d *Detector) round(ctx context.Context) {
	own := d.cluster.OwnClients()
	before := d.readWaits(ctx)
	// With only this sidecar's clients, the search assumes the worst of all others.
	partial := newGraph(before, own)
	suspects := slices.DeleteFunc(slices.Clone(own), func(c Client) bool {
		return partial.cycleOf(&c) == nil && !yieldsAndWaits(&c, partial)
	})
	if len(suspects) == 0 {
		return
	}
	asking, cancel := context.WithTimeout(ctx, answerTimeout)
	all := d.cluster.AllClients(asking)
	cancel()
	g := newGraph(lasting(before, d.readWaits(ctx)), all)
	for _, c := range suspects {
		if cycle := g.cycleOf(&c); cycle != nil {
			d.cluster.Break(c, cycle)
		}
	}
}

// yieldsAndWaits reports whether c may be in a cycle with a client that is queued in another sidecar's pool.
func yieldsAndWaits(c *Client, g *graph) bool {
	return c.Yields && slices.ContainsFunc(c.Sessions, func(s Session) bool { return g.waits[s] != nil })
}

// lasting returns the waits of after that before has too.
func lasting(before, after []Wait) []Wait {
	seen := map[Edge]bool{}
	for _, w := range before {
		seen[w.Edge] = true
	}
	return slices.DeleteFunc(after, func(w Wait) bool { return !seen[w.Edge] })
}

// readWaits leaves out a shard that does not answer, so that the cycles among the others still end.
func (d *Detector) readWaits(ctx context.Context) []Wait {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	shards := d.cluster.Shards()
	answers := make(chan reading, len(shards))
	for _, shard := range shards {
		d.queries.Go(func() { answers <- d.waitsOn(ctx, shard) })
	}
	var all []reading
	for range shards {
		select {
		case r := <-answers:
			all = append(all, r)
		case <-ctx.Done():
			return waitsOf(all)
		}
	}
	return waitsOf(all)
}

func (d *Detector) waitsOn(ctx context.Context, shard string) reading {
	encoded, err := d.cluster.Query(ctx, shard, exactWaitsSQL)
	r := reading{shard: shard, assumed: err != nil && ctx.Err() == nil}
	if r.assumed {
		encoded, err = d.cluster.Query(ctx, shard, assumedWaitsSQL)
	}
	if err == nil {
		err = json.Unmarshal(encoded, &r)
	}
	if err != nil {
		d.log.Debug("the search for deadlocks lacks a shard's lock waits", "shard", shard, "error", err)
		return reading{}
	}
	return r
}
