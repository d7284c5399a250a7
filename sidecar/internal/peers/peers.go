package peers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/each"
	"ringside/membership"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Deps is what Peers works with. Gossip calls the functions, as membership.Callbacks describes.
type Deps struct {
	Topology   *topology.Holder
	Fleet      *origin.Fleet
	Admit      func(peer membership.Meta) error
	OnHint     func(from string, hint membership.Hint)
	OnTopology func(from string, encoded []byte)
	// OnChange is called when a sidecar joins, leaves or changes its votes.
	OnChange   func()
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Peers is the gossip, with the questions that a sidecar asks of it. Safe for concurrent use.
type Peers struct {
	*membership.Gossip
	name     string
	topology *topology.Holder
	fleet    *origin.Fleet
	answers  map[Topic]func(question []byte) []byte // filled by NewQuery, before Run

	partition *partitionDetector

	sharing sync.Mutex         // held from counting the sidecars to setting the limits, so that the last count wins
	shared  *topology.Topology // guarded by sharing: the latest argument of ShareBudget
}

// New prepares the gossip of a sidecar with the given version and boot id. Run starts it.
func New(cfg *config.Config, version, boot string, deps Deps) (*Peers, error) {
	gossip, err := gossipConfig(cfg, version, boot)
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	p := &Peers{name: cfg.Name, topology: deps.Topology, fleet: deps.Fleet, answers: map[Topic]func([]byte) []byte{}}
	p.Gossip = membership.New(gossip, membership.Callbacks{
		Topology:   func() []byte { return deps.Topology.Current().Encode() },
		Admit:      deps.Admit,
		Answer:     p.answer,
		OnHint:     deps.OnHint,
		OnTopology: deps.OnTopology,
		OnVotes:    deps.OnChange,
		OnChange: func() {
			p.ShareBudget(nil)
			deps.OnChange()
		},
	}, deps.Registerer, deps.Log)
	deps.Registerer.MustRegister(p.keyspacesGauge())
	p.partition = newPartitionDetector(p, cfg, deps.Log)
	return p, nil
}

// Run takes part in the gossip, as membership.Gossip.Run describes, and keeps CutOffFrom up to date.
func (p *Peers) Run(ctx context.Context) error {
	var detecting sync.WaitGroup
	defer detecting.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detecting.Go(func() { p.partition.run(ctx) })
	return p.Gossip.Run(ctx)
}

// CutOffFrom implements rowroute.Partition.
func (p *Peers) CutOffFrom(c *shard.Confirmation) bool { return p.partition.cutOffFrom(c) }

// SetTopology tells the other sidecars which topology this one has.
func (p *Peers) SetTopology(t *topology.Topology) { p.SetHint(hintOf(t)) }

func hintOf(t *topology.Topology) membership.Hint {
	return membership.Hint{Epoch: t.Epoch, Digest: t.Digest().String()}
}

// Sidecars returns the number of live sidecars, this one included.
func (p *Peers) Sidecars() int {
	return each.Count(p.Members(), func(m membership.Member) bool { return m.State == membership.Alive })
}

// Rank returns this sidecar's position, from 0, among the live ones in the order of their names.
func (p *Peers) Rank() int {
	all := p.Members()
	self := slices.IndexFunc(all, func(m membership.Member) bool { return m.Self })
	return each.Count(all, func(m membership.Member) bool {
		return self >= 0 && m.State == membership.Alive && m.Name < all[self].Name
	})
}

// Agreed reports whether all live sidecars have the same topology as this one.
func (p *Peers) Agreed() bool {
	own := hintOf(p.topology.Current())
	return p.allOthers(func(h membership.Hint) bool { return h == own })
}

// AllHave reports whether all other live sidecars have reached the epoch.
func (p *Peers) AllHave(epoch uint64) bool {
	return p.allOthers(func(h membership.Hint) bool { return h.Epoch >= epoch })
}

func (p *Peers) allOthers(ok func(membership.Hint) bool) bool {
	return !slices.ContainsFunc(p.Members(), func(m membership.Member) bool {
		return m.State == membership.Alive && !m.Self && !ok(m.Hint)
	})
}

// ShareBudget sets this sidecar's share of each shard's sessions, and tells the fleet how many sidecars compete for
// them. The share is a target; the shards enforce the total.
// t is the topology that is about to be published, or nil to repeat the last call with the present number of sidecars.
func (p *Peers) ShareBudget(t *topology.Topology) {
	p.sharing.Lock()
	defer p.sharing.Unlock()
	if t != nil {
		p.shared = t
	} else if t = p.shared; t == nil {
		return
	}
	sidecars := fleetOf(p.Members())
	p.fleet.SetFleet(sidecars)
	for i := range t.Shards {
		p.fleet.SetLimit(t.Shards[i].Name, origin.Share(t.Shards[i].MaxConnections, sidecars.Sidecars))
	}
}
