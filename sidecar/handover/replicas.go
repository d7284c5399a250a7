package handover

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/internal/durability"
	"ringside/sidecar/topology"
)

// This file makes a hand-over wait for the replicas of its servers (promise P11). doc.go says where, and why.

const (
	// replicaPatience is how long replicas have to confirm before a hold is cancelled, or the wait is reported.
	replicaPatience = 2 * time.Second
	// copyPatience is how long they have to work off a whole copy.
	copyPatience = time.Minute
)

// primaries are servers whose replicas are waited for, by name. Each client is the one that has written there: the
// replicas of a successor prove nothing.
type primaries map[string]*redis.Client

// primariesOf returns the servers of those destinations that were not given up.
func primariesOf(all []*destination) primaries {
	p := primaries{}
	for _, to := range present(all) {
		p[to.name] = to.client
	}
	return p
}

// and returns p with one more server.
func (p primaries) and(name string, client *redis.Client) primaries {
	more := maps.Clone(p)
	more[name] = client
	return more
}

// replicated returns nil when the replicas of each server have all that it has now; see durability.AwaitReplicas.
func (p primaries) replicated(ctx context.Context, t *topology.Topology, patience time.Duration) error {
	var all errgroup.Group
	for name, client := range p {
		if !emptiedByFailover(t, name) {
			all.Go(func() error { return serverError(name, durability.AwaitReplicas(ctx, client, patience)) })
		}
	}
	return all.Wait()
}

// emptiedByFailover reports whether a server's replicas save none of its keys, by an operator's choice.
func emptiedByFailover(t *topology.Topology, name string) bool {
	i := t.CacheIndex(name)
	if i < 0 || t.Caches[i].PlainKeys != topology.Disposable {
		return false
	}
	return !t.KeepsPlainKeys(&t.Caches[i]) && len(t.DatabasesOn(name)) == 0
}

func isLag(err error) bool {
	_, lags := errors.AsType[*durability.LagError](err)
	return lags
}

// awaitReplicas waits for the replicas of some servers, and tells operators meanwhile. No command may be held. It stops
// waiting when the topology is Ending, which must not depend on a replica. No key rests on this wait then, since only
// primaries.replicated lets a hand-over switch.
func (d *driver) awaitReplicas(ctx context.Context, of primaries) error {
	for waited := false; ; waited = true {
		err := of.replicated(ctx, d.c.deps.Current(), replicaPatience)
		if err != nil && !isLag(err) {
			return err
		}
		if err == nil || d.c.deps.Current().Ending() {
			if waited {
				d.set(func(p *Progress) { p.Err = nil })
			}
			return nil
		}
		if !waited {
			d.c.log.Warn("a hand-over waits for replicas", "from", d.h.From, "error", err)
		}
		d.set(func(p *Progress) { p.Err, p.Stopped = err, false })
	}
}

// awaitAllReplicas is awaitReplicas for the source and all new owners of a hand-over in format 1.
func (d *driver) awaitAllReplicas(ctx context.Context, from *redis.Client) error {
	t, all := d.c.deps.Current(), primaries{d.h.From: from}
	for _, name := range targetsOf(t, d.h) {
		client, err := d.c.client(t, name, "")
		if err != nil {
			return err
		}
		all[name] = client
	}
	return d.awaitReplicas(ctx, all)
}
