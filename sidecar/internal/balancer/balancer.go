package balancer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/wait"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/shard/mover"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

const (
	// intervalsPerRound is how many intervals the Meter closes in a round.
	intervalsPerRound = 5
	// lease is how long a holder that has died is waited for. planLease covers the mover's look at the shards too.
	lease     = 3 * Round
	planLease = lease + 30*time.Second
)

// Mover plans and starts moves.
type Mover interface {
	// PlanPlaced returns what it takes to give these vnodes to these shards.
	PlanPlaced(ctx context.Context, placed map[string][]uint16) (mover.Plan, error)
	// StartPlanned starts such a plan. The error is catalog.ErrConflict when the claim no longer holds.
	StartPlanned(ctx context.Context, p mover.Plan, claim catalog.BalancerClaim) (id int64, err error)
}

// Deps is what a Balancer works with.
type Deps struct {
	Name, Boot string        // of this sidecar, and of this run of it
	Round      time.Duration // Round, but in tests
	Topology   *topology.Holder
	// Journal returns the catalog. It is nil in a cluster without one, which has no shards.
	Journal func(ctx context.Context) (*catalog.Catalog, error)
	Refresh func(ctx context.Context) // brings Topology up to date
	Meter   *shardload.Meter          // this sidecar's
	Load    shardload.Asker
	Mover   Mover
	Down    func() []string // the shards that this sidecar cannot reach
	Rank    func() int      // this sidecar's position among the live ones, from 0
	Log     *slog.Logger
}

// Balancer is one sidecar's part in balancing. Call Run once; the other methods are safe for concurrent use.
type Balancer struct {
	deps     Deps
	log      *slog.Logger
	metrics  *metrics
	wakeup   wait.Trigger
	warnings atomic.Pointer[[]admin.Problem]

	// Only Run uses these.
	term   uint64 // of this sidecar's lease; 0: it has none
	policy policy
}

// New does no I/O.
func New(deps Deps, reg prometheus.Registerer) *Balancer {
	return &Balancer{
		deps: deps, log: deps.Log.With("component", "balancer"), metrics: newMetrics(reg), wakeup: wait.NewTrigger(),
	}
}

// Run keeps the Meter going, and works in rounds, until ctx ends. Without a catalog it returns at once.
func (b *Balancer) Run(ctx context.Context) error {
	if b.deps.Journal == nil {
		return nil
	}
	var meter sync.WaitGroup
	defer meter.Wait()
	meter.Go(func() { b.deps.Meter.Run(ctx, b.deps.Round/intervalsPerRound) })
	for woken := false; ; {
		if b.term != 0 || woken || b.deps.Rank() < wait.Pollers {
			if err := b.round(ctx); err != nil && ctx.Err() == nil && b.term != 0 {
				b.policy.watch = watch{}
				b.log.Warn("a round of the balancer failed", "error", err)
			}
		}
		// A ticker would follow a slow round with another at once, and the two would count the same requests.
		select {
		case <-ctx.Done():
			b.resign(context.WithoutCancel(ctx))
			return nil
		case <-b.wakeup:
			woken = true
		case <-time.After(b.deps.Round):
			woken = false
		}
	}
}

// resign lets another sidecar take over at once. If it fails, the lease runs out.
func (b *Balancer) resign(ctx context.Context) {
	if b.term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if journal, err := b.deps.Journal(ctx); err == nil {
		_ = journal.ResignBalancer(ctx, b.term)
	}
}

func (b *Balancer) round(ctx context.Context) error {
	if b.unavailable() != nil {
		return nil
	}
	journal, err := b.deps.Journal(ctx)
	if err != nil {
		return err
	}
	record, leads, err := journal.LeadBalancer(ctx, b.holder(), lease)
	switch {
	case err != nil:
		return err
	case !leads:
		b.term, b.policy = 0, policy{}
		b.publish()
		return nil
	case record.Term != b.term:
		b.term, b.policy = record.Term, policy{memory: recall(record)}
		b.log.Info("this sidecar balances the shards")
	}
	f, latestMove, err := b.gather(ctx, journal, record.Move)
	if err != nil {
		return err
	}
	before := b.policy.memory
	if due := b.policy.observe(f); due != nil {
		err = b.move(ctx, journal, due, catalog.BalancerClaim{Term: b.term, LatestMove: latestMove})
	}
	b.report(before, f)
	saved, _ := json.Marshal(b.policy.memory) // its numbers are finite
	return errors.Join(err, journal.SaveBalancer(ctx, b.term, saved))
}

func (b *Balancer) holder() string { return b.deps.Name + "/" + b.deps.Boot }

// recall returns the memory of a record. One that cannot be read is as good as none.
func recall(record catalog.Balancer) (m memory) {
	if json.Unmarshal(record.Memory, &m) != nil {
		return memory{}
	}
	return m
}

// gather finds the facts of a round, and the latest move that there was before them. own is the balancer's last move.
func (b *Balancer) gather(ctx context.Context, journal *catalog.Catalog, own int64) (f facts, latest int64, err error) {
	// A sidecar's answer reaches back a round and at most two intervals. The topology is read after the journal, so it
	// has what a move that has ended has published.
	activity, err := journal.Activity(ctx, b.deps.Round+2*b.deps.Round/intervalsPerRound)
	if err != nil {
		return f, 0, err
	}
	if own != 0 && own != b.policy.Seen {
		parts, err := journal.Parts(ctx, 0, own)
		if err != nil {
			return f, 0, err
		}
		f.last = outcomeOf(own, parts)
	}
	b.deps.Refresh(ctx)
	t := b.deps.Topology.Current()
	f.layout, f.home, f.obstacle = layoutOf(t), t.Home(), obstacle(t, activity, b.deps.Down())
	if f.obstacle == "" {
		f.load = b.deps.Load.Survey(ctx, t, shardload.Question{Period: b.deps.Round})
	}
	return f, activity.LatestMove, nil
}

func layoutOf(t *topology.Topology) layout {
	at := layout{owners: t.ShardTable()}
	for _, s := range t.Shards {
		at.shards = append(at.shards, ring.Node{Name: s.Name, Weight: s.Weight})
	}
	return at
}

// obstacle says why the present load is no basis for a move. Pure.
func obstacle(t *topology.Topology, moves catalog.Activity, down []string) string {
	switch {
	case moves.Open:
		return fmt.Sprintf("move %d is under way", moves.Busy)
	case moves.Busy != 0:
		return fmt.Sprintf("move %d has just ended, and the load is measured anew", moves.Busy)
	case t.Changing():
		return "the ring of cache servers is changing"
	case t.ChangingTable() != nil:
		return fmt.Sprintf("table %s is being changed", t.ChangingTable().Name)
	}
	for _, s := range t.Shards {
		if s.Weight > 0 && slices.Contains(down, s.Name) {
			return fmt.Sprintf("shard %s is down", s.Name)
		}
	}
	return ""
}

// outcomeOf sums up those of the parts that belong to a move. Pure.
func outcomeOf(move int64, parts []catalog.Part) outcome {
	o := outcome{move: move, state: catalog.PartDone}
	for _, p := range parts {
		switch {
		case p.Move != move:
		case !p.State.Ended():
			return outcome{move: move, state: catalog.PartRunning}
		case p.Cancel: // also if it came too late: the operator does not want another move
			o.state, o.why = catalog.PartCancelled, ""
		case p.State == catalog.PartFailed:
			o.state, o.why = p.State, p.Why
		}
	}
	return o
}

// move starts a move for the shards that are due, if one helps, is worth its time and is not refused.
func (b *Balancer) move(ctx context.Context, journal *catalog.Catalog, due []bool, claim catalog.BalancerClaim) error {
	moved, err := journal.CompletedParts(ctx, slices.Collect(maps.Keys(b.policy.Held)))
	if err != nil {
		return err
	}
	held := make([]bool, ring.Vnodes)
	for _, p := range moved {
		for _, v := range p.Vnodes {
			held[v] = true
		}
	}
	placed := b.policy.propose(due, held)
	if placed == nil {
		return nil
	}
	// Otherwise slow shards would cost every holder its lease before it can start its move.
	if _, leads, err := journal.LeadBalancer(ctx, b.holder(), planLease); err != nil || !leads {
		return err
	}
	p, err := b.deps.Mover.PlanPlaced(ctx, placed)
	if err == nil && len(p.Refused) > 0 {
		err = errors.New(strings.Join(p.Refused, "; "))
	}
	var id int64
	if err == nil {
		if !b.policy.worth(p.Took) {
			return nil
		}
		id, err = b.deps.Mover.StartPlanned(ctx, p, claim)
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, catalog.ErrConflict):
		b.policy.say(admin.BalancerWaiting, "another change came first")
	case err != nil:
		b.policy.refused(err.Error(), p.Full)
		b.metrics.moves.WithLabelValues("refused").Inc()
	default:
		b.policy.say(admin.BalancerMoving, "move %d is under way", id)
		b.log.Info("the balancer has started a move", "move", id, "flows", flowsOf(p.Parts))
	}
	return nil
}
