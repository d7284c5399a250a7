package proxy

import (
	"ringside/resp"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
)

// kind is what a request waits for.
type kind uint8

const (
	kindPass    kind = iota // one upstream reply, passed on as it is
	kindRow                 // the entry of a row, then perhaps a miss
	kindJoin                // several upstream replies and misses, made into one
	kindAway                // a goroutine
	kindTask                // several steps with cache servers: see task
	kindWrite               // a goroutine that writes the row whose key is in key
	kindNotices             // nothing: it keeps the place of invalidations for a redirect among the replies
	kindClose               // nothing: it keeps the place among the replies at which the connection is closed
)

// request is one reply owed to a client. It lives on one loop. It is completed exactly once (finish or fail), also when the client has
// gone meanwhile, and only then is it reused. Hundreds wait at a time, so what most of them need is one cache line.
type request struct {
	client *client  // nil once the client has gone
	next   *request // the client's next request, or the next free one
	start  int64    // worker.now at dispatch
	reply  []byte   // kept for reuse when small. Until done it may hold a key: see slowlog.keepKey
	*details
	metric  int32 // index of the command's counters
	kind    kind
	done    bool    // reply holds the reply, which waits for its turn
	delayed bool    // its reply waits for a lease of the near cache: see nearwrite.go
	read    rowRead // kindRow; it is here because details has no room for it
}

// details is the rest of a request that is more than one reply passed on; nil for kindPass and kindAway.
type details struct {
	// A hit of GET touches only these: see detailedRequest.
	key      []byte // kindRow, kindWrite: the row's key, canonical
	keyspace *keyspace.Keyspace
	at       rowroute.Target // where the entry was asked for
	claim    *claim          // kindRow: of a tracked read
	left     int64           // when the request went to a goroutine for its row: worker.now; 0: it did not

	back    int64    // when it came back; 0: not yet. It means nothing without left
	fields  [][]byte // arguments of HGET, HMGET, HEXISTS
	ttl     int64    // PTTL of the entry, for TTL
	join    *join
	task    task
	queued  []queuedRead // of readQueued
	notices []notice
	deliver func(Row) // of readDelivered
}

// detailedRequest allocates a request and its details together. A pipelined hit finds them outside the processor's
// nearest caches, so each line that it touches shows in its cost. TestAHitTouchesThreeCacheLines guards the layout.
type detailedRequest struct {
	request request
	key     [32]byte // room for most
	details details
}

// keepReply is the largest reply buffer that a free request keeps.
const keepReply = 4 << 10

// takeRequest returns a request that belongs to no client.
func (w *worker) takeRequest(k kind) *request {
	var r *request
	if k == kindPass || k == kindAway {
		if r = w.free.take(); r == nil {
			r = &request{}
		}
	} else if r = w.freeDetailed.take(); r == nil {
		both := new(detailedRequest)
		r = &both.request
		r.details = &both.details
		r.key = both.key[:0]
	}
	r.next, r.start, r.kind = nil, w.now, k
	if r.details != nil {
		r.read, r.left, r.claim = readGet, 0, nil
	}
	return r
}

func (w *worker) newRequest(cl *client, metric int, k kind) *request {
	r := w.takeRequest(k)
	r.client, r.metric = cl, int32(metric)
	if cl.tail == nil {
		cl.head = r
	} else {
		cl.tail.next = r
	}
	cl.tail = r
	cl.owed++
	return r
}

// underWay reports whether the request waits for cache servers only, whose replies take no longer than others'.
func (r *request) underWay() bool {
	return !r.delayed && (r.kind == kindPass || r.kind == kindJoin || r.kind == kindRow && r.left == 0)
}

// errand returns the request of a task that no client waits for. The task does not complete it.
func errand(t task) *request { return &request{kind: kindTask, details: &details{task: t}} }

// freeRequests are requests that are not in use.
type freeRequests struct {
	first *request
	count int
}

// keepFree is how many of each kind a worker keeps.
const keepFree = 4096

func (f *freeRequests) take() *request {
	r := f.first
	if r != nil {
		f.first = r.next
		f.count--
	}
	return r
}

func (f *freeRequests) put(r *request) {
	if f.count < keepFree {
		r.next = f.first
		f.first = r
		f.count++
	}
}

func (w *worker) release(r *request) {
	if r.delayed { // its client has gone
		r.delayed = false
		delete(w.near.waits, r)
	}
	if cap(r.reply) > keepReply {
		r.reply = nil
	}
	r.reply = r.reply[:0]
	r.client, r.done = nil, false
	d := r.details
	if d == nil {
		w.free.put(r)
		return
	}
	if r.kind == kindRow && r.read == readGet { // as nearly all are: the rest is not set
		d.at = rowroute.Target{}
	} else {
		*d = details{key: d.key}
	}
	d.key = d.key[:0]
	w.freeDetailed.put(r)
}

// finish completes r with a reply, which it copies.
func (w *worker) finish(r *request, reply []byte) {
	cl := r.client
	if cl == nil {
		w.release(r)
		return
	}
	if r.delayed {
		w.near.finishLater(r, reply)
		return
	}
	w.stats.observe(r, w.now)
	if resp.IsError(reply) {
		w.stats.countFailure(r, reply)
	}
	if r.kind == kindWrite || r.kind == kindJoin && r.join.write {
		r.kind = kindAway // no longer under way: what waits for it may be read
		cl.wrote()
	}
	if cl.head != r {
		r.reply = append(r.reply[:0], reply...)
		r.done = true
		cl.holdReply(len(reply))
		return
	}
	cl.conn.Write(reply)
	cl.advance()
}

// finishBulk completes r, which writes no row, with a bulk string, copied once into the connection's buffer when its turn has come.
func (w *worker) finishBulk(r *request, body []byte) {
	cl := r.client
	if cl == nil {
		w.release(r)
		return
	}
	w.stats.observe(r, w.now)
	if cl.head != r {
		r.reply = resp.AppendBulk(r.reply[:0], body)
		r.done = true
		cl.holdReply(len(r.reply))
		return
	}
	cl.writeBulk(body)
	cl.advance()
}

// fail completes r with the error's reply.
func (w *worker) fail(r *request, err error) {
	code, text := errorReply(err)
	w.stats.failed(code)
	w.server.countOutage(r, err)
	w.tracker.gotError(r.client)
	if r.closesClient(err) {
		r.client.closeAt(r)
	}
	w.scratch = resp.AppendError(w.scratch[:0], text)
	w.finish(r, w.scratch)
	w.trimScratch()
}

// keepScratch is the largest scratch buffer that a worker keeps.
const keepScratch = 64 << 10

func (w *worker) trimScratch() {
	if cap(w.scratch) > keepScratch {
		w.scratch = nil
	}
}

// away runs work on a goroutine of its own and then what it returns back on the loop, where it must complete r.
// It refuses, completing r, when too many are under way already.
func (w *worker) away(r *request, work func() func()) {
	s := w.server
	if s.rowOps.Add(1) > int64(s.live().RowOps) {
		s.rowOps.Add(-1)
		w.stats.atLimit.rowOps++
		w.fail(r, errManyRowOps)
		return
	}
	s.hands.do(func() {
		var back func()
		if err := s.panics.Run(func() { back = work() }); err != nil {
			back = func() { recovery{w}.abort(r, err) }
		}
		s.rowOps.Add(-1)
		w.loop.Submit(back) // false: the loop has ended, and with it every client
	})
	w.loop.Yield()
}

// matchKey takes a request's own copy of a key apart again.
func (w *worker) matchKey(key []byte) (keyspace.Key, error) {
	var k keyspace.Key
	_, err := w.server.keyspaces.Match(w.hasher, key, &k)
	return k, err
}
