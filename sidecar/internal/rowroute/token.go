package rowroute

import (
	"slices"
	"sync/atomic"
	"time"

	"ringside/cache"
	"ringside/internal/enrolment"
	"ringside/internal/tabletoken"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// LocateToken is Locate for the vnode of a token or a result, which several shards share. It appends one Target for
// each of their confirmations, and reports whether the copy may be served: each shard must allow it by a confirmation
// that has not expired, and all must name the same. Their views must have reached the epoch since, and must be past the
// flush of that epoch, before which a result of the new name could still miss a change.
func (r *Rule) LocateToken(
	x Index, shards []*shard.Confirmation, k *keyspace.Key, since, flush uint64, now time.Time, into []Target,
) ([]Target, bool) {
	first := len(into)
	for _, c := range shards {
		var p Place
		confirmed := r.Locate(x, c, k, now, &p) && p.Standing == shard.Current
		flushing := p.View.Phase == shard.Preparing && p.View.From < flush
		if !confirmed || flushing || p.View.Epoch < max(since, flush) {
			return into, false
		}
		into = append(into, p.Target)
		if one := &into[first]; one.Copy.Generation != p.Copy.Generation || one.Server().Name != p.Server().Name {
			return into, false
		}
	}
	return into, len(shards) > 0
}

// Withholds reports whether one of the shards has a pending invalidation of a token, and so of any of its copies.
func Withholds(shards []*shard.Confirmation, k *keyspace.Key) bool {
	return slices.ContainsFunc(shards, func(c *shard.Confirmation) bool {
		withheld, _ := c.Withheld()
		return withheld.Has(k.CacheVnode)
	})
}

// OnEveryServer reports whether a key is that of a token which has a copy on every cache server of t.
func OnEveryServer(t *topology.Topology, k *keyspace.Key) bool {
	return tabletoken.HasCopies(k) && t.Format() >= enrolment.KeyedFormat
}

// AppendCopyName appends the name of such a token's copy. It has no generation, since one copy serves all vnodes of
// its server. An old value that comes back with a server does no harm: the results that were stamped with it have their
// vnodes' generations in their names. The server's name keeps the near copies of the copies apart.
func AppendCopyName(dst []byte, k *keyspace.Key, server string) []byte {
	dst = cache.AppendName(dst, 0, 0, k.Text)
	return append(append(dst, '@'), server...)
}

// Entries finds the entries that the writers of a key poison and delete. The zero value is ready, and safe for
// concurrent use.
type Entries struct {
	recent atomic.Pointer[[]readServers] // the latest first
}

// keptViews is for how many views an Entries keeps the servers. The shards are seldom at more than three.
const keptViews = 6

// readServers are the cache servers on which readers may look for results while a shard has a view.
type readServers struct {
	by      topology.Digest
	view    shard.View
	servers []int // indexes into Caches
	frozen  bool  // they may also look on one that writers cannot reach
}

// Of lists a key's entries under a view, whose topology is t. Each of the lists is cleaned in its order, and
// independently of the others. If frozen is set, a sidecar's writers must wait, and the entries are those to delete
// when another program has written: see Frozen, which is given before.
func (e *Entries) Of(before, t *topology.Topology, view shard.View, k *keyspace.Key) (lists [][]cache.Ref, frozen bool) {
	copied := OnEveryServer(t, k)
	if copied {
		read := e.readServers(t, view)
		for _, i := range read.servers {
			s := &t.Caches[i]
			lists = append(lists, []cache.Ref{{Server: s.Name, RunID: s.RunID, Name: string(AppendCopyName(nil, k, s.Name))}})
		}
		frozen = read.frozen
	}
	// Until the upgrade has been waited out, readers by the view before it use the token's only entry.
	upgrading := view.Phase == shard.Preparing && view.From < t.Results().Upgraded
	if copied && !upgrading {
		return lists, frozen
	}
	copies := t.RowCopies(view, topology.RowOf(k))
	if copies.Frozen {
		return append(lists, Frozen(before, t, k)), true
	}
	return append(lists, Written(t, &copies, k)), frozen
}

func (e *Entries) readServers(t *topology.Topology, view shard.View) readServers {
	var recent []readServers
	if kept := e.recent.Load(); kept != nil {
		recent = *kept
	}
	for _, read := range recent {
		if read.by == t.Digest() && read.view == view {
			return read
		}
	}
	read := findReadServers(t, view)
	e.recent.Store(new(append([]readServers{read}, recent[:min(len(recent), keptViews-1)]...)))
	return read
}

// findReadServers asks of each vnode what a writer of a token there would clean, since a result may be in any.
func findReadServers(t *topology.Topology, view shard.View) readServers {
	read := readServers{by: t.Digest(), view: view}
	cleaned := make([]bool, len(t.Caches))
	tokens := tabletoken.At(0).Keyspace
	for vnode := range ring.Vnodes {
		copies := t.RowCopies(view, topology.Row{Keyspace: tokens, CacheVnode: uint16(vnode)})
		read.frozen = read.frozen || copies.Frozen
		for _, c := range copies.Clean[:copies.Cleans] {
			cleaned[c.Server] = true
		}
	}
	for i, s := range t.Caches {
		mayHaveFrozenVnode := read.frozen && s.RunID != "" && s.State != topology.Down
		if cleaned[i] || mayHaveFrozenVnode {
			read.servers = append(read.servers, i)
		}
	}
	return read
}
