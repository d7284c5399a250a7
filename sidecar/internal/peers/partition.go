package peers

import (
	"context"
	"hash/maphash"
	"log/slog"
	"sync/atomic"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
	"ringside/sidecar/config"
)

// A write that cannot delete a cached copy is acknowledged one view_ttl after the last confirmation without it has
// expired. At the default view_ttl, expiryPoll and witnessTimeout together are shorter than that.
const (
	expiryPoll     = 200 * time.Millisecond
	witnessTimeout = 700 * time.Millisecond
	// After so many rounds in one outage, the detector asks only every slowPoll.
	quickRounds = 5
	slowPoll    = time.Second
)

// partitionDetector finds the shards that this sidecar is cut off from (promise P3). when_shard_unreachable: serve is
// safe only while no sidecar can write to the shard:
//
//  1. A split leaves sidecar A with cache server C, and sidecar B with the shard.
//  2. B commits a write. It cannot delete the row's copy on C, and notes that on the shard.
//  3. A does not hear the shard, and serves the old copy until its ttl ends.
//
// Gossip alone takes 12 s or more to give a peer up, so the detector asks. It sends nothing while all shards answer.
type partitionDetector struct {
	peers   *Peers
	asker   witnessAsker
	viewTTL time.Duration
	needed  bool // otherwise it only answers its peers
	seed    maphash.Seed
	log     *slog.Logger

	verdict atomic.Pointer[verdict] // of the last round; nil while all shards answer
}

func newPartitionDetector(p *Peers, cfg *config.Config, log *slog.Logger) *partitionDetector {
	d := &partitionDetector{
		peers: p, viewTTL: cfg.ViewTTL, seed: maphash.MakeSeed(), log: log,
		needed: cfg.WhenShardUnreachable == "serve" && cfg.Catalog.DSN != "",
	}
	d.asker = newWitnessAsker(p, d.reachedShards)
	return d
}

func (d *partitionDetector) cutOffFrom(c *shard.Confirmation) bool {
	if !d.needed {
		return false
	}
	_, asked := c.View()
	return d.verdict.Load().refuses(c, asked.Add(d.viewTTL), time.Now())
}

func (d *partitionDetector) run(ctx context.Context) {
	if !d.needed {
		return
	}
	var (
		known         evidence
		rounds, count int // count is the number of expired shards in the last round
		asked         time.Time
	)
	for wait.Rest(ctx, expiryPoll) == nil {
		expired := d.expiredShards()
		if len(expired) != count {
			rounds, count = 0, len(expired)
		}
		switch {
		case len(expired) == 0:
			known = evidence{}
			d.verdict.Store(nil)
		case rounds < quickRounds || time.Since(asked) >= slowPoll:
			rounds++
			asked = time.Now()
			d.round(ctx, &known, expired)
		}
	}
}

// round asks the witnesses, and publishes which of the expired shards this sidecar is cut off from.
func (d *partitionDetector) round(ctx context.Context, e *evidence, expired shardAges) {
	last, next := d.verdict.Load(), &verdict{asked: time.Now()}
	e.roster = e.roster.updated(d.peers.Members())
	witnesses := e.witnesses(expired, d.seed)
	e.note(expired, len(witnesses), d.asker.ask(ctx, e.roster, witnesses))
	if ctx.Err() != nil {
		return
	}
	for name := range expired {
		c := d.peers.fleet.Confirmation(name)
		reason := e.whyCutOff(name)
		if reason == "" {
			next.down = append(next.down, c)
			continue
		}
		if !last.foundCutOff(c) {
			d.log.Warn("this sidecar seems cut off from a shard, and stops serving its cached rows",
				"shard", name, "reason", reason)
		}
		next.cutOff = append(next.cutOff, c)
	}
	d.verdict.Store(next)
}

// expiredShards returns how long ago the confirmations have expired, for those that have.
func (d *partitionDetector) expiredShards() shardAges {
	return d.measure(func(_ string, c *shard.Confirmation) time.Duration {
		if _, standing := c.Trust(time.Now(), d.viewTTL, 0); standing == shard.Unheard {
			return 0 // no row is served anyway
		}
		_, asked := c.View()
		return wait.Since(asked) - d.viewTTL
	})
}

// reachedShards returns the ages of the confirmations, for the shards that are not down for this sidecar.
func (d *partitionDetector) reachedShards() shardAges {
	return d.measure(func(name string, c *shard.Confirmation) time.Duration {
		_, asked := c.View()
		if asked.IsZero() || d.peers.fleet.Down(name) != nil {
			return 0
		}
		return wait.Since(asked)
	})
}

// measure calls ageOf for each shard, and leaves out those whose age is not positive.
func (d *partitionDetector) measure(ageOf func(name string, c *shard.Confirmation) time.Duration) shardAges {
	t := d.peers.topology.Current()
	if t == nil {
		return nil
	}
	ages := shardAges{}
	for _, s := range t.Shards {
		if age := ageOf(s.Name, d.peers.fleet.Confirmation(s.Name)); age > 0 {
			ages[s.Name] = age
		}
	}
	return ages
}
