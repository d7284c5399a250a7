package operator

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/internal/each"
	"ringside/internal/movepause"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// Shards handles an operator's requests about shards and moves, and runs the mover. Safe for concurrent use.
type Shards struct {
	ShardDeps
	topology  *topology.Holder
	feed      *feed.Feed
	keyspaces *keyspace.Set
	mover     *mover.Mover       // nil without a catalog, which also means without shards
	tables    *tables.Reconciler // likewise
	inspector *fitness.Inspector
	ring      atomic.Pointer[cachedRing]
}

// ShardDeps is what Shards works with.
type ShardDeps struct {
	Caches *Caches // commits the changes
	Fleet  *origin.Fleet
	Load   shardload.Asker
	Tables *tables.Registry
	Boot   string // tells this process from other runs of the same sidecar
	// DSN returns the connection string of a shard's server itself, past any pooler, with this sidecar's password.
	DSN func(topology.Shard) string
	// OwnsShard says why a shard that stores the encoded topology belongs to another cluster.
	OwnsShard func(topology []byte) error
	// Rank returns this sidecar's position among the live ones, from 0.
	Rank func() int
	// KeyspacesDiffer returns the live sidecars that have other keyspaces.
	KeyspacesDiffer func() []string
	// AskSQL lets the mover pause transactions for a cut-over.
	AskSQL movepause.Ask
}

// cachedRing is the result of currentRing for one topology.
type cachedRing struct {
	topology *topology.Topology
	ring     mover.Ring
}

// NewShards returns a Shards with its mover. It does no I/O.
func NewShards(deps ShardDeps, reg prometheus.Registerer, log *slog.Logger) (*Shards, error) {
	cfg := deps.Caches.Config
	s := &Shards{ShardDeps: deps, topology: deps.Caches.Topology, feed: deps.Caches.Feed, keyspaces: cfg.Set()}
	s.inspector = &fitness.Inspector{DSN: deps.DSN, Keyspaces: s.keyspaces, SQLUsers: SQLLogins(deps.Caches.Loaded)}
	if deps.Caches.inspector = s.inspector; s.feed.Catalog() == nil {
		return s, nil
	}
	ofKeyspaces := func() []string {
		return each.Map(s.shardedKeyspaces(), func(ks *keyspace.Keyspace) string { return ks.Table })
	}
	var err error
	moving := mover.Config{Holder: cfg.Name + "/" + deps.Boot, ViewTTL: cfg.ViewTTL, Look: feed.RareInterval}
	s.mover, err = mover.New(moving, mover.Deps{
		Journal: s.feed.Catalog().Get, DSN: s.dsnOf, Ring: s.currentRing, Publish: s.publish, Tables: ofKeyspaces,
		Sharded: s.placements, Owns: deps.OwnsShard, Defaults: deps.Fleet.OwnDefaults, Registerer: reg, Log: log,
		Unmet:      func(ctx context.Context) []string { return s.inspector.Spreading(ctx, s.topology.Current()) },
		Unfollowed: cfg.Invalidation == "off",
		View:       func(name string) (shard.View, time.Time) { return deps.Fleet.Confirmation(name).View() },
		Block:      func() time.Duration { return deps.Caches.Loaded().Limits.MoveCutover },
		MaxSize:    func(name string) int64 { return int64(deps.Caches.Loaded().Shard(name).MaxSize) },
		MaxWALRate: func(name string) int64 { return int64(deps.Caches.Loaded().Shard(name).MaxWALRate) },
		Use: func(name string) mover.Use {
			p, _ := each.Find(deps.Fleet.Pools(), func(p origin.PoolStats) bool { return p.Name == name })
			return mover.Use{OldestWait: p.OldestWait, Served: p.Served, Held: p.Held}
		},
	})
	s.tables = &tables.Reconciler{Registry: deps.Tables, Mover: s.mover, Inspector: s.inspector, Rank: deps.Rank}
	return s, err
}

// shardedKeyspaces returns the keyspaces whose tables every shard needs.
func (s *Shards) shardedKeyspaces() []*keyspace.Keyspace {
	return tables.Sharded(s.topology.Current(), s.keyspaces.Keyspaces())
}

// dsnOf returns the mover's connection string for a shard of the current topology.
func (s *Shards) dsnOf(name string) (string, bool) {
	t := s.topology.Current()
	if i := t.ShardIndex(name); i >= 0 {
		return s.DSN(t.Shards[i]), true
	}
	return "", false
}

// Run carries out moves and changes of tables until ctx ends. Without a catalog it returns at once.
func (s *Shards) Run(ctx context.Context) error {
	if s.mover == nil {
		return nil
	}
	var group errgroup.Group
	group.Go(func() error { return s.mover.Run(movepause.WithSidecars(ctx, s.AskSQL)) })
	group.Go(func() error { return s.tables.Run(ctx) })
	group.Go(func() error { return s.tables.KeepCopies(ctx) })
	group.Go(func() error { return s.tables.DropIndexes(ctx) })
	for wait.Rest(ctx, movesPoll) == nil {
		if s.feed.Polls() {
			s.mover.Wake()
		}
	}
	return group.Wait()
}

// movesPoll is how often the sidecars that poll the catalog look for a move without a driver. Any other sidecar looks
// when an operator asks it about moves.
const movesPoll = 2 * time.Second

// currentRing returns the mover's view of the current topology.
func (s *Shards) currentRing() mover.Ring {
	t := s.topology.Current()
	if r := s.ring.Load(); r != nil && r.topology == t {
		return r.ring
	}
	r := mover.Ring{Epoch: t.Epoch, Settled: !t.Changing(), Owners: t.ShardTable(), Overrides: map[string]string{}}
	r.Home, r.References, r.TransientIndexes = t.Home(), t.References(), t.Format() >= topology.Format3
	for _, sh := range t.Shards {
		r.Shards, r.Weights = append(r.Shards, sh.Name), append(r.Weights, sh.Weight)
	}
	for _, o := range t.Overrides {
		r.Overrides[o.ShardKey] = o.Shard
	}
	s.ring.Store(&cachedRing{t, r})
	return r
}

// publish implements mover.Deps.Publish: it commits the topology in which part p has its new owner.
func (s *Shards) publish(ctx context.Context, driver uint64, p catalog.NewPart) error {
	s.feed.Refresh(ctx)
	return s.feed.UpdateAs(ctx, driver, func(t *topology.Topology) (*topology.Topology, error) {
		switch {
		case p.Key == "":
			return topology.GiveVnodes(t, p.Vnodes, p.To)
		case p.Clear:
			return topology.ClearOverride(t, p.Key)
		}
		return topology.SetOverride(t, p.Key, p.To)
	})
}

// Handlers returns the functions behind the admin API's routes for shards and moves.
func (s *Shards) Handlers() admin.Shards {
	return admin.Shards{
		Plan: s.plan, Start: s.start, Cancel: s.cancel, Moves: s.moves, Verify: s.verify, Repair: s.repair,
		Check: s.check, Add: s.add, Weigh: s.weigh, Set: s.set, Remove: s.remove, Attach: s.attach,
	}
}

var errNoName = &admin.BadChangeError{Reason: "name is missing"}

var errNoCatalog = &topology.Refusal{Reason: "this cluster has no catalog, and so no shards"}

func (s *Shards) requireShards() error {
	if s.mover == nil || len(s.topology.Current().Shards) == 0 {
		return errNoCatalog
	}
	return nil
}

func (s *Shards) weigh(ctx context.Context, name string, weight int64) (admin.Changed, error) {
	if name == "" {
		return admin.Changed{}, errNoName
	}
	if err := config.CheckWeight(weight); err != nil {
		return admin.Changed{}, &admin.BadChangeError{Reason: fmt.Sprintf("weight %v", err)}
	}
	return s.change(ctx, name, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.WeighShard(t, name, uint32(weight))
	})
}

func (s *Shards) set(ctx context.Context, want admin.ShardSettings) (admin.Changed, error) {
	if want.Name == "" {
		return admin.Changed{}, errNoName
	}
	if err := checkBudget(want.MaxConnections); err != nil {
		return admin.Changed{}, err
	}
	return s.change(ctx, want.Name, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.SetShardConnections(t, want.Name, int(want.MaxConnections))
	})
}

func (s *Shards) remove(ctx context.Context, name string) (admin.Changed, error) {
	if name == "" {
		return admin.Changed{}, errNoName
	}
	if err := s.requireShards(); err != nil {
		return admin.Changed{}, err
	}
	s.feed.Refresh(ctx)
	journal, err := s.feed.Catalog().Get(ctx)
	if err != nil {
		return admin.Changed{}, err
	}
	open, err := journal.OpenParts(ctx)
	if err != nil {
		return admin.Changed{}, err
	}
	for _, p := range open {
		if p.From == name || p.To == name {
			return admin.Changed{}, &topology.Refusal{Reason: fmt.Sprintf(
				"move %d goes from shard %s to shard %s: wait until it is done, or cancel it", p.Move, p.From, p.To)}
		}
	}
	if err := s.requireNoOpenCommit(ctx, name); err != nil {
		return admin.Changed{}, err
	}
	resume := s.pauseReferenceWrites(ctx, name)
	defer resume()
	t, err := s.Caches.commit(ctx, admin.Change{Name: name}, func(t *topology.Topology) (*topology.Topology, error) {
		for _, ks := range s.keyspaces.Keyspaces() {
			if name == t.Home() && t.OnHome(ks) && !t.MayHaveCopies(ks) {
				return nil, &topology.Refusal{Reason: fmt.Sprintf("shard %s is the home shard, and has all rows of keyspace %s: "+
					"run %s first", name, ks.Name, tables.ShardCommand(ks.Table, ks.ShardBy))}
			}
		}
		if err := s.requireNoTableChange(); err != nil {
			return nil, err
		}
		return topology.RemoveShard(t, name)
	})
	if err != nil {
		return admin.Changed{}, err
	}
	gone := admin.Changed{Epoch: t.Epoch, State: "gone"}
	if len(t.References()) > 0 {
		if err := s.mover.UnlistRemoved(ctx); err != nil {
			gone.Warning = fmt.Sprintf("writes of reference tables fail until a sidecar has told the home shard: %v", err)
		}
	}
	return gone, nil
}

// pauseReferenceWrites precedes the removal of a shard. Writers of reference tables use the shard although it owns no
// rows, and would fail from its removal until the home shard has unlisted it.
func (s *Shards) pauseReferenceWrites(ctx context.Context, name string) (resume func()) {
	var pause movepause.Pause
	t := s.topology.Current()
	if _, refusal := topology.RemoveShard(t, name); refusal == nil && len(t.References()) > 0 {
		pause.Begin(movepause.WithSidecars(ctx, s.AskSQL), nil, 0)
	}
	return func() { pause.End(ctx, s.topology.Current().Epoch) }
}

// change commits a change after which the named shard still exists, and returns the shard's state.
func (s *Shards) change(ctx context.Context, name string, next feed.Change) (admin.Changed, error) {
	if err := s.requireShards(); err != nil {
		return admin.Changed{}, err
	}
	s.feed.Refresh(ctx)
	t, err := s.Caches.commit(ctx, admin.Change{Name: name}, next)
	if err != nil {
		return admin.Changed{}, err
	}
	return admin.Changed{Epoch: t.Epoch, State: string(t.Shards[t.ShardIndex(name)].State)}, nil
}

// admit checks that this sidecar can reach a new shard, and that no statement would fail for it. bare says that it is
// yet to get its tables.
func (s *Shards) admit(
	ctx context.Context, want admin.NewShard, bare bool,
) (joining topology.Shard, warnings []string, err error) {
	if err := checkNewShard(want); err != nil {
		return joining, nil, err
	}
	if err := s.requireShards(); err != nil {
		return joining, nil, err
	}
	joining = topology.Shard{
		Name: want.Name, DSN: want.DSN, DirectDSN: want.DirectDSN,
		Weight: uint32(want.Weight), MaxConnections: int(want.MaxConnections),
	}
	s.feed.Refresh(ctx)
	next, err := topology.AddShard(s.topology.Current(), joining)
	if err != nil {
		return joining, nil, err // do not connect to a shard that the topology refuses
	}
	var keyspaces []*keyspace.Keyspace
	if !bare {
		keyspaces = s.shardedKeyspaces()
	}
	if err := s.mover.Admit(ctx, want.Name, s.DSN(joining), keyspaces); err != nil {
		return joining, nil, &topology.Refusal{Reason: err.Error()}
	}
	warnings, err = s.inspector.Joining(ctx, next, want.Name, bare)
	return joining, warnings, err
}

// check says whether a database could be added once it has the schema, and where that schema is.
func (s *Shards) check(ctx context.Context, want admin.NewShard) (admin.SchemaSource, error) {
	if _, _, err := s.admit(ctx, want, true); err != nil {
		return admin.SchemaSource{}, err
	}
	if err := s.requireNoTableChange(); err != nil {
		return admin.SchemaSource{}, err
	}
	t := s.topology.Current()
	home := t.Shards[t.ShardIndex(t.Home())]
	return admin.SchemaSource{Home: home.Name, DSN: config.DSN(s.DSN(home)).Bare()}, nil
}

// add adds a shard, provided that this sidecar can reach it and that it has the tables.
func (s *Shards) add(ctx context.Context, want admin.NewShard) (admin.Changed, error) {
	joining, unchecked, err := s.admit(ctx, want, false)
	if err != nil {
		return admin.Changed{}, err
	}
	next := func(t *topology.Topology) (*topology.Topology, error) { return topology.AddShard(t, joining) }
	warnings, err := s.mover.AdmitWarnings(ctx, want.Name, s.DSN(joining))
	if err != nil {
		warnings = append(warnings, fmt.Sprintf("its settings could not all be checked: %v", err))
	}
	changed, err := s.change(ctx, want.Name, next)
	changed.Warning = strings.Join(append(warnings, unchecked...), "; ")
	return changed, err
}

// attach attaches the table of a keyspace on every shard.
func (s *Shards) attach(ctx context.Context, table string) (admin.Attached, error) {
	if err := s.requireShards(); err != nil {
		return admin.Attached{}, err
	}
	column, err := attachColumn(s.keyspaces.Keyspaces(), table)
	if err != nil {
		return admin.Attached{}, err
	}
	if record := s.topology.Current().Table(table); record != nil && (record.Kind.OnHome() || record.Step != "") {
		return admin.Attached{}, &topology.Refusal{Reason: fmt.Sprintf(
			"table %s is not sharded, or is being changed: run %s", table, tables.ShardCommand(table, column))}
	}
	if err := s.inspector.Attaching(ctx, s.topology.Current(), table, column); err != nil {
		return admin.Attached{}, err
	}
	out := admin.Attached{Table: table}
	for _, sh := range s.topology.Current().Shards {
		if err := s.mover.Attach(ctx, sh.Name, table, column); err != nil {
			return admin.Attached{}, &topology.Refusal{Reason: fmt.Sprintf(
				"%v (it is attached on %d of %d shards now)", err, len(out.Shards), len(s.topology.Current().Shards))}
		}
		out.Shards = append(out.Shards, sh.Name)
	}
	return out, nil
}
