package proxy

import (
	"bytes"
	"maps"

	"ringside/cache"
	"ringside/resp"
	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
)

// A client may keep a row only while an entry with that very value exists and is armed. Whatever ends the entry then
// reaches the client: a writer's poison, the follower's deletion, an eviction or the expiry. So the client's copy is
// as fresh as the entry, but for the time that the invalidation takes.
//
// A hit arms the entry by its GET. A miss withdraws its claim, which the reader's own lease would invalidate, and arms
// the entry after the load. It compares the entry with the loaded row then:
//
//  1. The reader loads the row and fills the entry.
//  2. A writer changes the row and deletes the entry, which is not armed.
//  3. The reader arms the entry, and finds none or a newer one. The client gets the row, then an invalidation.

// claimRow enters a row that the present command reads into the table. It returns nil if the read is not tracked.
func (k *tracker) claimRow(key []byte) *claim {
	if !k.call.arms {
		return nil
	}
	k.call.by.rows = true
	return k.claim(k.call.by, key)
}

// sendingParts precedes the parts of a join, which are in the worker's groups.
func (k *tracker) sendingParts(j *join) {
	for i := range k.worker.groups.each {
		k.sending(k.worker.groups.each[i].upstream)
	}
	for i := range j.rows {
		j.rows[i].claim = k.claimRow(j.rows[i].key.Text)
	}
}

// rowCheck is the task that compares a loaded row with its entry.
type rowCheck struct {
	claim *claim
	at    rowroute.Target
	row   Row
}

// loaded follows a tracked read that has missed. The client must still be owed its reply.
func (k *tracker) loaded(missed *claim, row Row) {
	w, t, key := k.worker, missed.owner, []byte(missed.key)
	if t.client.tracking() != t {
		return
	}
	check := &rowCheck{row: row}
	if matched, err := w.matchKey(key); err == nil && matched.Keyspace != nil {
		if u, ok := w.entry(&matched, t.client.proto, &check.at); ok && k.arm(t, u) {
			check.claim, t.rows = k.claim(t, key), true
			u.sendGet(w.name, errand(check), 0)
			return
		}
	}
	k.invalidate(t, missed.key)
}

// replied implements task.
func (c *rowCheck) replied(w *worker, u *upstream, _ int32, frame []byte) {
	if entry, _ := resp.BulkOf(frame); !w.trusted(u, &c.at) || !entryHolds(entry, c.row) {
		c.refused(w, 0, nil)
	}
	w.tracker.trim()
}

// refused implements task. A claim that is gone has been invalidated already.
func (c *rowCheck) refused(w *worker, _ int32, _ error) {
	if w.tracker.table.remove(c.claim) {
		c.claim.owner.notify(notice{keys: []string{c.claim.key}})
	}
}

// entryHolds reports whether an entry says of a row what a load has found.
func entryHolds(entry []byte, row Row) bool {
	if !row.Found {
		return cache.Kind(entry) == cache.KindAbsent
	}
	return cache.Kind(entry) == cache.KindValue && bytes.Equal(cache.Body(entry), row.Body)
}

// shardState is what decides which entries of a shard's rows may be read.
type shardState struct {
	view     shard.View
	withheld *shard.Withheld // nil if its outbox is empty; otherwise new with each confirmation
	lapsed   bool            // see rowroute.Rule.Lapsed
}

func (k *tracker) shardStates() map[string]shardState {
	w := k.worker
	states := make(map[string]shardState, len(w.routes.confirmations))
	for i, c := range w.routes.confirmations {
		var s shardState
		s.view, _ = c.View()
		s.lapsed = w.server.rule.Lapsed(c, w.loop.Now())
		if withheld, _ := c.Withheld(); withheld.Len() > 0 {
			s.withheld = withheld
		}
		states[w.routes.topology.Shards[i].Name] = s
	}
	return states
}

// lookAtShards flushes the clients that may keep rows when entries go out of use without being deleted. A new view may
// name other entries: after a ring change, a move, a flush of a keyspace or a migration. An outbox lists entries that
// their writers could not reach. A sidecar that is cut off from the shard would hear of neither.
func (k *tracker) lookAtShards() {
	now := k.shardStates()
	if maps.Equal(now, k.shards) {
		return
	}
	k.shards = now
	k.flushIf(func(t *tracking) bool { return t.rows || t.bcast && mayNameRows(t.prefixes, k.keyspaces) })
}
