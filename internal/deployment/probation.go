package deployment

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Probation keeps a sidecar that has started without its catalog away from copies of the cluster's databases, until
// the catalog answers and CheckCluster can decide. It has no effect before Begin and after End. Set Config before use.
// Safe for concurrent use.
type Probation struct {
	Config func() *config.Config // as last loaded

	terms atomic.Pointer[terms] // nil: not on probation
}

// terms is what a sidecar on probation knows of its cluster.
type terms struct {
	topology *topology.Topology
	known    addresses
	member   bool     // as in evidence
	passed   sync.Map // its keys are the names of the shards that VetShard has accepted
}

// Begin starts the probation of a sidecar with the offer's topology. saved says that it comes from data_dir.
func (p *Probation) Begin(o Offer, saved bool) {
	p.terms.Store(&terms{topology: o.Topology, known: o.known(), member: saved})
}

// End ends the probation.
func (p *Probation) End() { p.terms.Store(nil) }

// Active reports whether the sidecar is on probation.
func (p *Probation) Active() bool { return p.terms.Load() != nil }

// Vouch returns the digests of the addresses that this sidecar knows to be its cluster's, for Offer.Vouched.
func (p *Probation) Vouch() []string {
	if t := p.terms.Load(); t != nil {
		return t.known
	}
	return fileAddresses(p.Config())
}

var errUnvetted = errors.New("its database may be a copy of the cluster's, and is not used until the catalog answers")

// VetShard returns a refusal if a session on the named shard's primary may lead to a copy, and an error if the session
// fails. conn need not have a slot yet.
func (p *Probation) VetShard(ctx context.Context, conn *pgx.Conn, name string) (refusal, err error) {
	t := p.terms.Load()
	if t == nil {
		return nil, nil
	}
	state, err := readShardState(ctx, conn, t.topology)
	if err != nil {
		return nil, err
	}
	listed := p.Config().Shard(name).DSN
	e := evidence{
		served: state.served, loaded: state.loaded, recorded: true, member: t.member,
		newDatabase: listed != "" && !t.known.hasAny(databaseAddresses(listed)),
	}
	if !e.settled() {
		return errUnvetted, nil
	}
	t.passed.Store(name, nil)
	return nil, nil
}

// VetAll fails unless VetShard has accepted every shard. It is for sessions that do not go through VetShard.
func (p *Probation) VetAll() error {
	t := p.terms.Load()
	if t == nil {
		return nil
	}
	for _, sh := range t.topology.Shards {
		if _, passed := t.passed.Load(sh.Name); !passed {
			return fmt.Errorf("shard %s: %w", sh.Name, errUnvetted)
		}
	}
	return nil
}

// Offer is a topology that does not come from the catalog.
type Offer struct {
	Topology *topology.Topology
	// Vouched has the digests of further addresses, with which running sidecars serve the cluster.
	Vouched []string
}

func (o Offer) known() addresses { return slices.Concat(topologyAddresses(o.Topology), o.Vouched) }

// newShard returns the name of a shard that cfg lists at an address which the cluster is not known to use, or "".
func (o Offer) newShard(cfg *config.Config) string {
	known := o.known()
	for _, sh := range cfg.Shards {
		if o.Topology.ShardIndex(sh.Name) >= 0 && !known.hasAny(databaseAddresses(sh.DSN)) {
			return sh.Name
		}
	}
	return ""
}

// CheckPeers says why a sidecar with cfg must not serve by a topology that gossip has brought. caches are the states of
// cfg's cache servers. The sidecar would write plain keys to the topology's servers at once, so the file must be known
// to be the cluster's: a copy's file may have kept the original's seeds, keys and cache servers. Pure.
func (o Offer) CheckPeers(cfg *config.Config, caches []CacheState) error {
	t := o.Topology
	shows := func(s CacheState) bool { return s.Marker.Of(t.Identity()) || s.IsProcessOf(t) }
	contradicts := func(s CacheState) bool { return s.Marker.Epoch == t.Epoch && shows(s) && t.OtherRing(s.Marker) }
	switch {
	case t.Undecided(), !slices.ContainsFunc(caches, shows):
		return fmt.Errorf("none of this file's cache servers belongs to %v", t.Identity())
	case slices.ContainsFunc(caches, contradicts):
		return errors.New("the cache servers are used by another ring")
	case len(cfg.Shards) > 0 && len(t.Shards) == 0:
		return errors.New("it has none of this file's shards")
	}
	if name := o.newShard(cfg); name != "" {
		return fmt.Errorf("the cluster does not know shard %s at %s, which may be a copy",
			name, Location(cfg.Shard(name).DSN))
	}
	if unlisted := onlyInTopology(cfg, caches, t); len(unlisted) > 0 && !authenticatesGossip(cfg) {
		return fmt.Errorf("gossip is not authenticated: set gossip.keys, or make the file list %s",
			strings.Join(unlisted, ", "))
	}
	return nil
}

// CheckShards is CheckPeers for a topology that one of cfg's shards has stored. A file may be outdated in one respect.
// One with other cache servers and a shard at another address may be a copy's, and have overlooked the shard that
// answered. Pure.
func (o Offer) CheckShards(cfg *config.Config, caches []CacheState) error {
	t := o.Topology
	hasCache := sharesCache(cfg, t) || slices.ContainsFunc(caches, func(s CacheState) bool { return s.IsProcessOf(t) })
	if name := o.newShard(cfg); name != "" && !hasCache {
		return fmt.Errorf("the file has none of the cache servers of %v, and shard %s at another address, which "+
			"may be a copy", t.Identity(), name)
	}
	return nil
}

func authenticatesGossip(cfg *config.Config) bool {
	takesPlainText := cfg.Gossip.Encryption == "accept" || cfg.Gossip.Encryption == "send"
	return len(cfg.Gossip.Keys) > 0 && !takesPlainText
}

// OnCatalog connects by catalog.dsn within patience, and calls use with the catalog's topology, which is nil if there
// is none, and with a Lender of that read-only session. It installs nothing, so the database may be a copy.
func (d *Deployment) OnCatalog(
	ctx context.Context, patience time.Duration, use func(stored *topology.Topology, lend Lender),
) error {
	reading, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conn, err := d.Connect(reading, string(d.Config.Catalog.DSN), readOnly)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	stored, err := ReadCatalog(reading, conn)
	if err != nil {
		return err
	}
	use(stored, func(ctx context.Context, ask func(context.Context, *pgx.Conn, uint64) error) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if err := ask(ctx, conn, 0); err != nil {
			return &sessionError{err}
		}
		return nil
	})
	return nil
}

// sessionError is the failure of a question on the session of OnCatalog.
type sessionError struct{ error }

func (e *sessionError) Unwrap() error { return e.error }

// IsServerError reports whether PostgreSQL has refused a login or a statement, or a session of OnCatalog has failed.
// Such an error says nothing about the file, and can end while the sidecar waits.
func IsServerError(err error) bool {
	_, refused := errors.AsType[*pgconn.PgError](err)
	_, lost := errors.AsType[*sessionError](err)
	return refused || lost
}
