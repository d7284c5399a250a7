package topologycopy

import (
	"context"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

const (
	// storeTimeout bounds the work on one server. A commit waits that long for a server that has just fallen silent.
	storeTimeout = time.Second
	// pollInterval is how often the pollers look at the copies. The others do so only at each change, and ask every
	// restInterval whether they have become pollers.
	pollInterval = time.Second
	restInterval = 10 * time.Second
)

// KeeperDeps is what a Keeper works with.
type KeeperDeps struct {
	*Finder
	Topology *topology.Holder
	// Changed returns a channel that is closed at the next change of the topology.
	Changed func() <-chan struct{}
	// Silent reports whether the probes of a server get no answer.
	Silent func(server string) bool
	// Polls reports whether this sidecar is one of the first few of its build. An older one may write no copies.
	Polls func() bool
	// OnLater is told the epoch of a copy that is later than this sidecar's topology. It must not block.
	OnLater func(epoch uint64)
}

// Keeper writes the copies. Every sidecar runs one, and any of them is enough.
type Keeper struct {
	deps KeeperDeps

	// Only Run uses these.
	writer  *writer
	clients map[target]*redis.Client
	refused map[target]bool // the last attempt got an error reply, which is in the log
}

// target is a server that is to have a copy. Without a runID, any process at the address will do.
type target struct{ name, addr, runID string }

// NewKeeper returns a Keeper. It does no I/O.
func NewKeeper(deps KeeperDeps) *Keeper {
	return &Keeper{deps: deps, clients: map[target]*redis.Client{}, refused: map[target]bool{}}
}

// Store writes next, which is about to replace from, to the servers of both (C1, C3). A failure must not stop the
// change, which may be the remedy for it; Run tries again. Any goroutine may call it.
func (k *Keeper) Store(ctx context.Context, from, next *topology.Topology) {
	if next.ID() == "" {
		return
	}
	w := newWriter(next, k.deps.signer())
	each.Parallel(each.AppendNew(k.targetsOf(next), k.targetsOf(from)...), func(_ int, to target) {
		client := k.open(to)
		defer client.Close()
		_ = k.store(ctx, w, to, client) // Run reports what lasts
	})
}

// Successor returns the newest confirmed copy if it is later than t, and nil otherwise. Any goroutine may call it.
func (k *Keeper) Successor(ctx context.Context, t *topology.Topology) *topology.Topology {
	return k.deps.FindLater(ctx, t).Topology
}

// Run keeps the copies up to date until ctx ends (C4).
func (k *Keeper) Run(ctx context.Context) {
	defer k.closeExcept(nil)
	for ctx.Err() == nil {
		changed := k.deps.Changed()
		polled := k.pass(ctx)
		pause := pollInterval
		if !k.deps.Polls() {
			polled, pause = nil, restInterval
		}
		k.closeExcept(polled)
		k.awaitTurn(ctx, changed, pause)
	}
}

// awaitTurn returns when ctx ends, the topology changes, or a pause ends at which this sidecar is a poller.
func (k *Keeper) awaitTurn(ctx context.Context, changed <-chan struct{}, pause time.Duration) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case <-time.After(wait.Period(pause)):
		}
		if k.deps.Polls() {
			return
		}
		k.closeExcept(nil)
		pause = restInterval
	}
}

// pass looks at each server once, and returns those whose connections are worth keeping.
func (k *Keeper) pass(ctx context.Context) []target {
	t, signer := k.deps.Topology.Current(), k.deps.signer()
	if t.ID() == "" {
		return nil
	}
	members := k.targetsOf(t)
	targets := members
	if !k.writer.writes(t, signer) {
		k.writer = newWriter(t, signer)
		targets = slices.Concat(members, k.formerMembers(t))
	}
	for _, to := range targets {
		if k.clients[to] == nil {
			k.clients[to] = k.open(to)
		}
	}
	errs := each.ParallelMap(targets, func(to target) error { return k.store(ctx, k.writer, to, k.clients[to]) })
	var reached []target
	refused := map[target]bool{}
	for i, to := range members {
		if refused[to] = cache.IsMissing(errs[i]); refused[to] && !k.refused[to] {
			k.deps.Log.Warn("a cache server refuses the copy of the topology, which new sidecars need: "+
				"allow the command in its ACL", "server", to.name, "error", errs[i])
		}
		if errs[i] == nil || cache.Answered(errs[i]) {
			reached = append(reached, to)
		}
	}
	k.refused = refused
	return reached
}

// targetsOf returns the processes that t uses and that answer.
func (k *Keeper) targetsOf(t *topology.Topology) (targets []target) {
	for _, c := range t.Caches {
		if c.Reachable() && !k.deps.Silent(c.Name) {
			targets = append(targets, target{c.Name, c.Addr, c.RunID})
		}
	}
	return targets
}

// formerMembers returns the listed servers that t does not have. Their copies would otherwise come to name only servers
// that are gone too, or be signed only with keys that are.
func (k *Keeper) formerMembers(t *topology.Topology) (targets []target) {
	for _, listed := range k.deps.listed() {
		member := func(c topology.Cache) bool { return c.Addr == listed.Addr }
		if !slices.ContainsFunc(t.Caches, member) {
			targets = append(targets, target{name: listed.Name, addr: listed.Addr})
		}
	}
	return targets
}

func (k *Keeper) open(to target) *redis.Client {
	return k.deps.Open(topology.Cache{Name: to.name, Addr: to.addr, RunID: to.runID}, storeTimeout)
}

func (k *Keeper) store(ctx context.Context, w *writer, to target, client *redis.Client) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	later, err := w.store(ctx, client)
	if err != nil {
		k.deps.Log.Debug("a cache server has no copy of the topology", "server", to.name, "error", err)
	}
	if later > 0 {
		k.deps.OnLater(later)
	}
	return err
}

func (k *Keeper) closeExcept(kept []target) {
	for to, client := range k.clients {
		if !slices.Contains(kept, to) {
			_ = client.Close() // it fails only if it was closed before
			delete(k.clients, to)
		}
	}
}
