package proxy

import (
	"bytes"
	"errors"
	"hash/maphash"
	"strconv"
	"time"

	"ringside/cache"
	"ringside/internal/evloop"
	"ringside/internal/nearcache"
	"ringside/resp"
)

const (
	// maxFetches is how many copies one link fetches at a time.
	maxFetches = 128
	// maxCopyAge bounds the life of a copy, so that the server's eviction policy sees that a hot key is used.
	maxCopyAge = time.Minute
	// parkLimit is how long a link may owe a reply before reads stop waiting for it, and ask on the shared connection.
	parkLimit = 100 * time.Millisecond
	// refusalPause is the time before a server that has refused a link is asked again.
	refusalPause = 10 * time.Second
)

// nearLink is a worker's tracking connection to one cache server, for the near cache. It is named like the connections
// that carry plain keys, so a hand-over or a change of a prefix waits for its worker, or ends it.
type nearLink struct {
	worker  *worker
	up      *upstream
	request *request // takes its replies

	source   uint64 // marks the copies that this connection tracks; 0: it tracks none
	starting bool   // CLIENT TRACKING is not answered yet
	proven   bool   // the server has taken every kind of command on this connection
	retryAt  time.Duration
	lease    nearcache.Lease

	sent     fifo[time.Duration] // of the unanswered requests
	renewals int                 // how many of those are PINGs
	fetches  fifo[fetch]
	keys     fifo[byte] // of the fetches, one after the other; nothing of a fetch is garbage
	value    []byte     // of the oldest fetch
	seed     maphash.Seed
	parked   fifo[parkedRead]
	patience *evloop.Timer // runs while reads are parked
}

// fetch is a copy on its way. GETRANGE rather than GET bounds what a large value costs, and PTTL follows it, which also
// tells an absent key from an empty one.
type fetch struct {
	hash   uint64 // of its key
	keyLen int
	limit  int // a longer value has been cut off; the store may have another limit by now
	copy   nearcache.Copy
	void   bool // the key has changed meanwhile, or a reply has failed
}

// parkedRead is a read of a row that waits for a renewal.
type parkedRead struct {
	request   *request
	at, lease time.Duration
}

// The requests of a nearLink, as call.part.
const (
	nearStart int32 = iota
	nearRenew
	nearValue
	nearTTL
)

var (
	trackingOn  = resp.AppendCommandString(nil, "CLIENT", "TRACKING", "ON")
	renewalPing = resp.AppendCommandString(nil, "PING")
)

// link returns the link to the cache server of an index. It does not open the connection.
func (n *near) link(server int) *nearLink {
	w := n.worker
	if l := n.links[server]; l != nil {
		return l
	}
	c := &w.routes.topology.Caches[server]
	u := w.upstreamAt(upstreamKey{name: c.Name, addr: c.Addr, proto: 3, near: true})
	if u.near == nil {
		u.near = &nearLink{worker: w, up: u, seed: maphash.MakeSeed()}
		u.near.request = errand(u.near)
	}
	n.links[server] = u.near
	return u.near
}

// fetch has the value of a name fetched, as the copy of a key. It does nothing if the link cannot take that now.
func (l *nearLink) fetch(key, name []byte, place nearcache.Place) {
	now := l.worker.near.clock()
	if now < l.retryAt || l.fetches.len() == maxFetches || l.fetchOf(key) != nil || l.up.room() != nil {
		return
	}
	if l.source == 0 && !l.starting {
		l.starting = true
		l.sent.push(now)
		l.up.send(trackingOn, l.request, nearStart)
	}
	limit := l.worker.near.store.MaxValue()
	l.fetches.push(fetch{
		hash: maphash.Bytes(l.seed, key), keyLen: len(key), limit: limit, copy: nearcache.Copy{Place: place},
	})
	l.keys.push(key...)
	l.worker.stats.near.fetches++
	l.sent.push(now, now)
	var digits [20]byte
	last := strconv.AppendInt(digits[:0], int64(limit), 10) // one byte more than fits
	l.up.sendCommand(l.request, nearValue, []byte("GETRANGE"), name, []byte("0"), last)
	l.up.sendCommand(l.request, nearTTL, []byte("PTTL"), name)
}

// fetchOf returns the fetch of a key that is under way, or nil. It may take another key's for it, which costs a copy.
func (l *nearLink) fetchOf(key []byte) *fetch {
	hash, all := maphash.Bytes(l.seed, key), l.fetches.all()
	for i := range all {
		if all[i].hash == hash {
			return &all[i]
		}
	}
	return nil
}

// covers reports whether the lease covers a read at the time now, and renews it if that is due.
func (l *nearLink) covers(now, lease time.Duration) bool {
	if l.lease.Due(now, lease) && l.up.room() == nil {
		l.lease.Asked(now)
		l.renewals++
		l.worker.stats.near.renewals++
		l.sent.push(now)
		l.up.send(renewalPing, l.request, nearRenew)
	}
	return l.lease.Covers(now, lease)
}

// park has a read wait for a renewal, and reports whether one is under way that is worth waiting for.
func (l *nearLink) park(p parkedRead) bool {
	if !l.renewing(p.at) || l.parked.len() >= l.worker.server.live().UpstreamCalls {
		return false
	}
	if l.parked.push(p); l.patience == nil {
		l.patience = l.worker.loop.AfterFunc(parkLimit, l.losePatience)
	}
	return true
}

func (l *nearLink) renewing(now time.Duration) bool {
	return l.renewals > 0 && now-*l.sent.front() < parkLimit
}

func (l *nearLink) losePatience() {
	l.worker.turn()
	l.resume()
	if l.parked.len() == 0 {
		l.patience = nil
		return
	}
	l.patience.Reset(parkLimit / 4)
}

// replied implements task.
func (l *nearLink) replied(w *worker, _ *upstream, step int32, frame []byte) {
	sent, failed := l.sent.pop(), frame[0] == '-'
	if !failed {
		l.lease.Answered(sent)
	}
	switch step {
	case nearStart:
		if l.starting = false; !failed && l.source == 0 {
			l.started()
		}
	case nearRenew:
		if l.renewals--; !failed && !l.proven { // a renewal is the last of the commands that a link needs
			l.proven = true
			w.server.nearRefusals.forget(l.up.name)
		}
	case nearValue:
		l.takeValue(frame)
	case nearTTL:
		l.complete(frame, sent)
	}
	if failed && refuses(frame) {
		l.refuse(string(resp.ErrorText(frame)))
		l.up.conn.Close(errNearRefused)
	}
	l.resume()
}

var errNearRefused = errors.New("it does not offer what the near cache needs")

// refuses reports whether an error reply will be the same the next time: it is not about the key, nor about a state
// that passes, such as BUSY.
func refuses(frame []byte) bool {
	return bytes.HasPrefix(frame, []byte("-NOPERM")) || bytes.HasPrefix(frame, []byte("-ERR"))
}

func (l *nearLink) started() {
	n := &l.worker.near
	n.sources++
	n.tracking++
	l.source = n.sources
}

// refuse notes that the server does not offer what a link needs. Reads go on without the near cache.
func (l *nearLink) refuse(reason string) {
	s, now := l.worker.server, l.worker.near.clock()
	if now < l.retryAt {
		return // the first reason of an attempt is the cause
	}
	l.retryAt = now + refusalPause
	if s.nearRefusals.note(l.up.name, reason) {
		s.log.Warn("a cache server refuses the near cache", "server", l.up.name, "error", reason)
	}
}

func (l *nearLink) takeValue(frame []byte) {
	value, ok := resp.BulkOf(frame)
	if l.value = append(l.value[:0], value...); ok {
		return
	}
	if f := l.fetches.front(); bytes.HasPrefix(frame, []byte("-WRONGTYPE")) {
		f.copy.State = nearcache.Unfit
	} else {
		f.void = true
	}
}

// takeFetch ends the oldest fetch. The key is valid until the next one begins.
func (l *nearLink) takeFetch() (f fetch, key []byte) {
	f = l.fetches.pop()
	return f, l.keys.take(f.keyLen)
}

// complete stores the oldest fetch's copy. frame answers its PTTL, which was sent at the given time.
func (l *nearLink) complete(frame []byte, sent time.Duration) {
	f, key := l.takeFetch()
	ttl, ok := resp.IntOf(frame)
	if !ok || f.void || l.source == 0 {
		return
	}
	c := f.copy
	c.Value = l.value
	switch kind := cache.Kind(c.Value); {
	case c.Place.IsRow() && (ttl == noSuchRow || kind != cache.KindValue && kind != cache.KindAbsent):
		c.State, c.Value = nearcache.Unfit, nil // not cached, being loaded or being written
	case len(c.Value) > f.limit:
		c.State, c.Value = nearcache.Unfit, nil
	case ttl == noSuchRow:
		c.State, c.Value = nearcache.Absent, nil
	}
	c.Source, c.Until = l.source, sent+copyLife(ttl)
	l.worker.near.store.Put(key, c)
}

// copyLife returns how long a copy is kept whose key has that PTTL. A server invalidates an expired key only when it
// comes across it, which may be much later.
func copyLife(pttl int64) time.Duration {
	if pttl < 0 {
		return maxCopyAge
	}
	return time.Duration(min(pttl-1, maxCopyAge.Milliseconds())) * time.Millisecond // PTTL may have rounded up
}

// resume goes on with the parked reads that the lease covers by now, or that have no renewal left to wait for.
func (l *nearLink) resume() {
	for l.parked.len() > 0 {
		if p := l.parked.front(); !l.lease.Covers(p.at, p.lease) && l.renewing(l.worker.near.clock()) {
			return
		}
		l.worker.near.resumeRow(l.parked.pop())
	}
}

// refused implements task. It is called for each unanswered request, in their order.
func (l *nearLink) refused(w *worker, step int32, _ error) {
	l.sent.pop()
	switch step {
	case nearStart:
		l.starting = false
	case nearTTL:
		l.takeFetch()
	case nearRenew:
		l.renewals--
		for l.parked.len() > 0 {
			w.rowMissed(l.parked.pop().request) // the shard can still answer
		}
	}
}

// pushed takes an invalidation.
func (l *nearLink) pushed(frame []byte) {
	elements, _ := resp.ElementsOf(frame)
	if word, _ := elements.Next(); string(word) != "$10\r\ninvalidate\r\n" {
		return
	}
	n := &l.worker.near
	list, _ := elements.Next()
	if resp.IsNull(list) { // FLUSHDB, FLUSHALL, or a resynchronization
		for i := range l.fetches.all() {
			l.fetches.all()[i].void = true
		}
		if l.source != 0 {
			n.sources++
			l.source = n.sources
		}
		return
	}
	for names, _ := resp.ElementsOf(list); names.Len() > 0; {
		element, _ := names.Next()
		name, _ := resp.BulkOf(element)
		key := keyOfName(name)
		if f := l.fetchOf(key); f != nil {
			f.void = true
		}
		if n.store.Drop(key) {
			l.worker.stats.near.invalidations++
		}
	}
}

// keyOfName returns the key under which the copy of a name is kept: for an entry, its row's.
func keyOfName(name []byte) []byte {
	if !isOurs(name) {
		return name
	}
	_, key, _ := bytes.Cut(name[len(cache.Prefix):], []byte(":"))
	return key
}

// lost is told that the connection has ended. The server forgets its keys then, so none of its copies counts any more.
func (l *nearLink) lost(err error) {
	w, tracked := l.worker, l.source != 0
	l.source, l.proven, l.lease = 0, false, nearcache.Lease{}
	if tracked {
		w.near.tracking--
	}
	free := func() {
		if w.near.tracking == 0 {
			w.near.store.Clear()
		}
	}
	switch {
	case err == evloop.ErrLoopStopped:
		free()
	case tracked:
		w.loop.AfterFunc(0, free) // a caller may still have a value in hand
	}
}
