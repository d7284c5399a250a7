package cleanrestart

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// checkEvery is how often a Keeper looks for tokens that were taken or evicted.
const checkEvery = time.Second

// Keeper keeps each shard's token on a cache server. Only the sidecars that poll do so, and they ask a shard only
// when its token is missing. Set the fields before Run.
type Keeper struct {
	Topology *topology.Holder
	// Changed returns a channel that is closed at the next change of the topology or of a view.
	Changed func() <-chan struct{}
	Fleet   *origin.Fleet
	Servers *cache.Servers
	Polls   func() bool
	Log     *slog.Logger

	server tokenServer
	by     *topology.Topology // for which server is open; nil: it is not
}

// Run works until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	defer k.close()
	tick := wait.NewTicker(checkEvery)
	defer tick.Stop()
	for {
		changed := k.Changed()
		if err := k.check(ctx); err != nil && ctx.Err() == nil {
			k.Log.Debug("a shard's token is not stored, so its next restart may flush the cache", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
		}
	}
}

func (k *Keeper) check(ctx context.Context) (err error) {
	t := k.Topology.Current()
	shards := k.servedShards(t)
	if len(shards) == 0 || !k.Polls() {
		k.close()
		return nil
	}
	if k.by != t {
		k.close()
		if k.server, err = openServer(k.Servers, t); err != nil {
			return err
		}
		k.by = t
	}
	lacking, err := k.server.lacking(ctx, shards)
	if err != nil {
		k.close()
		return err
	}
	for _, name := range lacking {
		err = errors.Join(err, k.store(ctx, name))
	}
	return err
}

// servedShards returns those whose cached rows are in use.
func (k *Keeper) servedShards(t *topology.Topology) (names []string) {
	for _, sh := range t.Shards {
		if !k.Fleet.WithholdsAll(sh.Name) && k.Fleet.Down(sh.Name) == nil {
			names = append(names, sh.Name)
		}
	}
	return names
}

// store sets the lease before it asks the shard (invariant R2). Without the lease:
//
//  1. A Keeper reads token T from the database, and is paused.
//  2. The database stops, is copied, and starts. A Resumer takes T, and rows of the new incarnation are cached.
//  3. The Keeper stores T.
//  4. The copy is put back, and is taken for a restart.
func (k *Keeper) store(ctx context.Context, shard string) error {
	lease, err := k.server.lease(ctx, shard)
	if err != nil {
		return err
	}
	token, err := table{k.Fleet, shard}.presentToken(ctx)
	if err != nil || token == "" {
		return err
	}
	return k.server.fill(ctx, shard, lease, token)
}

func (k *Keeper) close() {
	if k.by != nil {
		_ = k.server.client.Close() // nothing is under way
	}
	k.by = nil
}
