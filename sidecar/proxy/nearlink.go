package proxy

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/nearcache"
	"ringside/resp"
)

const (
	// maxFetches is how many copies one link fetches at a time.
	maxFetches = 256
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
	changed  map[string]bool // by the name of each fetch: whether the key has changed since it began
	parked   fifo[parkedRead]
	patience *evloop.Timer // runs while reads are parked
}

// fetch is a copy on its way. GETRANGE rather than GET bounds what a large value costs, and PTTL follows it, which also
// tells an absent key from an empty one.
type fetch struct {
	name   string
	copy   nearcache.Copy
	failed bool
}

// parkedRead is a read of a row that waits for a renewal.
type parkedRead struct {
	request   *request
	at, lease time.Duration
}

// fifo is a queue that reuses its memory. The zero value is empty.
type fifo[T fetch | parkedRead | time.Duration] struct {
	items []T
	head  int
}

func (q *fifo[T]) len() int  { return len(q.items) - q.head }
func (q *fifo[T]) all() []T  { return q.items[q.head:] }
func (q *fifo[T]) front() *T { return &q.items[q.head] }

func (q *fifo[T]) push(item T) {
	if q.head > len(q.items)/2 {
		q.items, q.head = slices.Delete(q.items, 0, q.head), 0
	}
	q.items = append(q.items, item)
}

func (q *fifo[T]) pop() (item T) {
	item, q.items[q.head] = q.items[q.head], item
	q.head++
	return item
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

// nearLink returns the link to the cache server of an index. It does not open the connection.
func (w *worker) nearLink(server int) *nearLink {
	if l := w.near.links[server]; l != nil {
		return l
	}
	c := &w.routes.topology.Caches[server]
	u := w.upstreamAt(upstreamKey{name: c.Name, addr: c.Addr, proto: 3, near: true})
	if u.near == nil {
		u.near = &nearLink{worker: w, up: u, changed: map[string]bool{}}
		u.near.request = errand(u.near)
	}
	w.sizeNear()
	w.near.links[server] = u.near
	return u.near
}

// find returns the copy of a name that this link tracks. If there is none, it fetches one for later reads, provided
// that the store admits the name.
func (l *nearLink) find(name []byte, now time.Duration) (nearcache.Copy, bool) {
	store := l.worker.near.store
	if c, ok := store.Get(name); ok && c.Source == l.source && now < c.Until {
		return c, c.State != nearcache.Unfit
	}
	if now >= l.retryAt && store.Admit(name) && l.up.room() == nil {
		l.fetch(name, now)
	}
	return nearcache.Copy{}, false
}

func (l *nearLink) fetch(name []byte, now time.Duration) {
	if l.source == 0 && !l.starting {
		l.starting = true
		l.sent.push(now)
		l.up.send(trackingOn, l.request, nearStart)
	}
	if _, underWay := l.changed[string(name)]; underWay || l.fetches.len() == maxFetches {
		return
	}
	f := fetch{name: string(name)}
	l.fetches.push(f)
	l.changed[f.name] = false
	l.worker.stats.near.fetches++
	l.sent.push(now)
	last := strconv.AppendInt(nil, int64(l.worker.near.store.MaxValue()), 10) // one byte more than fits
	l.up.sendCommand(l.request, nearValue, []byte("GETRANGE"), name, []byte("0"), last)
	l.sent.push(now)
	l.up.sendCommand(l.request, nearTTL, []byte("PTTL"), name)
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
		if l.starting = false; !failed {
			l.started()
		}
	case nearRenew:
		if l.renewals--; !failed && !l.proven { // a renewal is the last of the commands that a link needs
			l.proven = true
			w.server.nearRefusals.forget(l.up.name)
		}
	case nearValue:
		l.fetches.front().takeValue(frame)
	case nearTTL:
		if f, unchanged := l.takeFetch(); unchanged {
			l.complete(f, frame, sent)
		}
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
	s, now := l.worker.server, l.worker.clock()
	if now < l.retryAt {
		return // the first reason of an attempt is the cause
	}
	l.retryAt = now + refusalPause
	if s.nearRefusals.note(l.up.name, reason) {
		s.log.Warn("a cache server refuses the near cache", "server", l.up.name, "error", reason)
	}
}

func (f *fetch) takeValue(frame []byte) {
	value, ok := resp.BulkOf(frame)
	switch {
	case ok:
		f.copy.Value = bytes.Clone(value)
	case bytes.HasPrefix(frame, []byte("-WRONGTYPE")):
		f.copy.State = nearcache.Unfit
	default:
		f.failed = true
	}
}

func (l *nearLink) takeFetch() (f fetch, unchanged bool) {
	f = l.fetches.pop()
	unchanged = !l.changed[f.name]
	delete(l.changed, f.name)
	return f, unchanged
}

// complete stores a fetched copy. frame answers its PTTL, which was sent at the given time.
func (l *nearLink) complete(f fetch, frame []byte, sent time.Duration) {
	ttl, ok := resp.IntOf(frame)
	if !ok || f.failed || l.source == 0 {
		return
	}
	if ttl == noSuchRow {
		f.copy = nearcache.Copy{State: nearcache.Absent}
	}
	f.copy.Source, f.copy.Until = l.source, sent+copyLife(ttl)
	l.worker.near.store.Put([]byte(f.name), f.copy)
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
		if p := l.parked.front(); !l.lease.Covers(p.at, p.lease) && l.renewing(time.Duration(l.worker.now)) {
			return
		}
		l.worker.resumeNear(l.parked.pop())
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
		for _, f := range l.fetches.all() {
			l.changed[f.name] = true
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
		if _, underWay := l.changed[string(name)]; underWay {
			l.changed[string(name)] = true
		}
		if n.store.Drop(name) {
			l.worker.stats.near.invalidations++
		}
	}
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
