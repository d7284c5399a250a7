package origin

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/schema"
	"ringside/internal/wait"
)

const (
	// A reading of the stamps begins at least gatedRest after the last one, and keeps a session busy for at most one
	// part in readingShare. Without a gate any commit calls for one, so they are ungatedRest apart.
	gatedRest    = 300 * time.Millisecond
	ungatedRest  = 1500 * time.Millisecond
	readingShare = 10
	// gateLimit is less than half of the time between two polls, since a gate and a census may follow each other.
	gateLimit = 150 * time.Millisecond
	// relayedLife keeps a sidecar that polls once, between relayed answers, from reading the catalogs for that.
	relayedLife = time.Second
	// gatePause is how long a gate that has failed is left alone.
	gatePause = 10 * time.Second
)

// catalogGate keeps the stamps of a shard's catalogs for the answers of its polls. After each poll it runs the gate in
// the poll's session, and only if that shows a change does it read the stamps, in another session and goroutine.
//
// Stamps that were read from time B on still hold at T if the gate has had one value from before B until T. Behind a
// transaction pooler a prepared statement has no lasting session, so there pgcatalog.ActivitySQL stands in for the
// gate.
//
// Only the goroutine of its poller calls it.
type catalogGate struct {
	pool *pool

	last      atomic.Pointer[stampReading] // nil: none
	reading   atomic.Bool                  // one was requested and has not ended; meanwhile only that writes last
	requests  chan bool                    // for readings; true: a gate will follow it
	failedAt  time.Time                    // of the gate
	relayedAt time.Time                    // when another sidecar's stamps have last arrived
}

func newCatalogGate(p *pool) *catalogGate { return &catalogGate{pool: p, requests: make(chan bool, 1)} }

// stampReading is the outcome of one reading. It is immutable.
type stampReading struct {
	stamps schema.Stamps
	began  time.Time
	asOf   time.Time // the stamps have held at that time or later
	// One of these tells whether they still hold.
	inventory *pgcatalog.Inventory
	activity  string // read before the stamps, so that a commit in between shows the next time
}

// polledStamps is the part of a poll's answer that tells of the catalogs.
type polledStamps struct {
	schema.Stamps
	Age time.Duration // how long before the end of the poll they were last known to hold
}

// stamps returns nil if there are none.
func (g *catalogGate) stamps() *polledStamps {
	last := g.last.Load()
	if last == nil {
		return nil
	}
	return &polledStamps{last.stamps, wait.Since(last.asOf)}
}

// check follows a poll, in its session. The server ends a gate that waits, before the next poll is due.
func (g *catalogGate) check(ctx context.Context, conn *pgx.Conn) {
	leftToOthers := time.Since(g.relayedAt) < relayedLife
	if !g.pool.watcher.FollowsPolls || leftToOthers || g.reading.Load() {
		return
	}
	last, asked := g.last.Load(), time.Now()
	gated := !pgpool.Shared(conn) && asked.Sub(g.failedAt) >= gatePause
	if gated && last != nil && last.inventory != nil {
		// The poll may have used up its time, and a cancellation costs the session.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(g.pool.cfg.ViewTTL, minAnswer))
		defer cancel()
		quietSince, err := askGate(ctx, conn, last.inventory, gateLimit)
		switch {
		case err != nil:
			g.pool.log.Debug("the gate of the system catalogs has failed", "shard", g.pool.name, "error", err)
			g.failedAt = time.Now()
			gated = false
		case !quietSince.After(last.began):
			g.last.Store(last.heldAt(asked))
			return
		}
	}
	g.reading.Store(true)
	g.requests <- gated
}

// start begins the goroutine of the readings, and returns the function that ends it.
func (g *catalogGate) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-ctx.Done():
				return
			case gated := <-g.requests:
				_ = wait.Sleep(ctx, time.Until(g.renew(ctx, gated)))
			}
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}

func (r stampReading) heldAt(t time.Time) *stampReading {
	r.asOf = t
	return &r
}

// renew makes a reading, and returns the earliest time for the next. New stamps have the shard polled at once.
func (g *catalogGate) renew(ctx context.Context, gated bool) (restEnds time.Time) {
	p := g.pool
	last, began := g.last.Load(), time.Now()
	var next *stampReading
	err := p.watcher.Track(p.name, schema.ForStamps, func() (err error) {
		next, err = g.read(ctx, cmp.Or(last, &stampReading{}), gated)
		return err
	})
	if err != nil {
		p.log.Debug("the stamps of the system catalogs were not read", "shard", p.name, "error", err)
		g.reading.Store(false)
		return began.Add(ungatedRest)
	}
	g.last.Store(next)
	g.reading.Store(false)
	if last == nil || next.stamps != last.stamps {
		p.askNow()
	}
	rest := ungatedRest
	if gated {
		rest = gatedRest
	}
	return began.Add(max(rest, min(readingShare*time.Since(began), schema.CheckEvery)))
}

func (g *catalogGate) read(ctx context.Context, last *stampReading, gated bool) (*stampReading, error) {
	p, now := g.pool, time.Now()
	next := &stampReading{began: now, asOf: now}
	if !gated {
		// If this is withheld, each reading takes the stamps. Any other failure shows again below.
		_ = p.readRow(ctx, pgcatalog.ConfiguredActivitySQL, &next.activity)
		if next.activity != "" && next.activity == last.activity {
			return last.heldAt(now), nil
		}
	}
	var found pgcatalog.Inventory
	if err := p.readRow(ctx, pgcatalog.HasSecretSQL, &found.HasSecret); err != nil {
		return nil, err
	}
	if gated {
		if err := p.readRow(ctx, pgcatalog.InventorySQL, &found.Relations, &found.Types); err != nil {
			return nil, err
		}
		next.inventory = &found
		if sameInventory(last.inventory, &found) {
			next.inventory = last.inventory // by which sessions keep their gates
		}
	}
	s := &next.stamps
	sql := pgcatalog.AllStampsSQL(found.HasSecret)
	return next, p.readRow(ctx, sql, &s.Whole, &s.SetUp, &s.Roles, &s.Secret, &s.Started, &s.Configured)
}

func sameInventory(a, b *pgcatalog.Inventory) bool {
	return a != nil && a.HasSecret == b.HasSecret &&
		slices.Equal(a.Relations, b.Relations) && slices.Equal(a.Types, b.Types)
}
