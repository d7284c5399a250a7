package operator

import (
	"context"
	"fmt"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/nearcache"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Near checks and commits an operator's changes of the near cache, and lists its records. The near reconciler then
// settles the changes. Set the fields before use. Safe for concurrent use.
type Near struct {
	Caches *Caches
	// Stalled is reconcile.NearReconciler.Stalled.
	Stalled func(nearcache.Kind) error
}

// Handlers returns the functions behind /near.
func (n *Near) Handlers() admin.Near { return admin.Near{List: n.list, Change: n.change} }

// list leaves out a record that is off, unless the configuration file asks for its keys.
func (n *Near) list() admin.NearList {
	t, file := n.Caches.Topology.Current(), n.Caches.Loaded().NearSettings()
	var listed []nearcache.Keys
	for _, record := range t.Near() {
		if record.Writes > 0 || leaseIn(file, record.Keys) > 0 {
			listed = append(listed, record.Keys)
		}
	}
	return n.describe(t, listed)
}

func (n *Near) describe(t *topology.Topology, keys []nearcache.Keys) admin.NearList {
	cfg := n.Caches.Loaded()
	list := admin.NearList{Epoch: t.Epoch, NoWait: cfg.NearWrites == "nowait"}
	for _, k := range keys {
		record, _ := t.NearOf(k)
		record.Keys = k
		r := admin.NewNearRecord(record, leaseIn(cfg.NearSettings(), k))
		if err := n.Stalled(k.Kind()); err != nil && !r.Settled() {
			r.Obstacle = err.Error()
		}
		list.Records = append(list.Records, r)
	}
	return list
}

// leaseIn returns the lease that settings have for some keys, or 0.
func leaseIn(settings []nearcache.Setting, keys nearcache.Keys) time.Duration {
	s, _ := each.Find(settings, func(s nearcache.Setting) bool { return s.Keys == keys })
	return s.Lease
}

func (n *Near) change(ctx context.Context, want admin.NearChange) (admin.NearList, error) {
	c := n.Caches
	c.Feed.Refresh(ctx) // decide by the latest topology
	t := c.Topology.Current()
	keys, err := nearKeysOf(want, t.Near(), c.Config.Set(), c.Config.ViewTTL)
	if err != nil {
		return admin.NearList{}, &admin.BadChangeError{Reason: err.Error()}
	}
	if err := c.requireRing(t); err != nil {
		return admin.NearList{}, err
	}
	for _, k := range keys {
		s := nearcache.Setting{Keys: k, Lease: want.Lease}
		next := func(t *topology.Topology) (*topology.Topology, error) { return topology.SetNear(t, s) }
		stayed := func(t *topology.Topology) bool {
			record, _ := t.NearOf(k)
			return record.Lease == s.Lease
		}
		if t, err = c.commitUntil(ctx, next, stayed); err != nil {
			return admin.NearList{}, err
		}
	}
	return n.describe(t, keys), nil
}

// nearKeysOf returns the keys that a request is about, or what is wrong with it.
func nearKeysOf(
	want admin.NearChange, records []topology.Near, keyspaces *keyspace.Set, viewTTL time.Duration,
) ([]nearcache.Keys, error) {
	rows := nearcache.Keys{Keyspace: config.FoldName(want.Name)}
	plain := nearcache.Keys{Prefix: want.Name}
	if want.Off {
		// A record can be turned off even if its keyspace has left the file, or its prefix is the name of one.
		var named []nearcache.Keys
		for _, r := range records {
			if r.Writes > 0 && (want.Name == "" || r.Keys == rows || r.Keys == plain) {
				named = append(named, r.Keys)
			}
		}
		if len(named) > 0 || want.Name == "" {
			return named, nil
		}
	} else if err := nearcache.CheckLease(want.Lease, viewTTL); err != nil {
		return nil, fmt.Errorf("the lease %w", err)
	}
	if keyspaces.ByName(rows.Keyspace) != nil {
		return []nearcache.Keys{rows}, nil
	}
	if ks := keyspaceMeantBy(want.Name, keyspaces); ks != nil {
		return nil, fmt.Errorf("%q stands for rows of keyspace %s, and a prefix covers only plain keys: name the "+
			"keyspace, as in `%s`", want.Name, ks.Name, nearCommand(nearcache.Keys{Keyspace: ks.Name}, want.Lease))
	}
	if err := nearcache.CheckPrefix(want.Name); err != nil {
		return nil, fmt.Errorf("the prefix %w", err)
	}
	return []nearcache.Keys{plain}, nil
}

// keyspaceMeantBy returns the keyspace of which a name is the pattern, its literal start or a key, or nil.
func keyspaceMeantBy(name string, keyspaces *keyspace.Set) *keyspace.Keyspace {
	for _, ks := range keyspaces.Keyspaces() {
		if name == ks.Pattern || strings.TrimSuffix(name, "*") == ks.Start() {
			return ks
		}
	}
	var key keyspace.Key
	if isRow, _ := keyspaces.Match(ring.NewHasher(), []byte(name), &key); isRow {
		return key.Keyspace
	}
	return nil
}
