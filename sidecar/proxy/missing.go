package proxy

import (
	"slices"
	"time"

	"ringside/internal/failpoint"
	"ringside/ring"
	"ringside/shard/keyspace"
)

// missing are the rows that this turn has found not to be cached. Those of one keyspace, cache server and shard are asked for together, once the turn's
// events have been handled: by scripts and statements for many, which cost all who take part several times less than as many for one. A lone miss
// waits for nobody, and none waits for a server, a shard or a table that it does not need.
//
// Where several such reads are under way already, one more would only queue behind them: its rows are gathered until one of them has ended, or for missingWait.
type missing struct {
	worker *worker
	groups []*missingGroup // those that have rows to ask for, or reads under way
	queued bool            // they will be looked at in this turn
	timed  bool            // all will be asked for within missingWait
}

// missingGroup are requests, of kindRow, for rows of one keyspace, cache server and shard, the last two by their indexes in the present topology.
type missingGroup struct {
	keyspace     *keyspace.Keyspace
	cache, shard uint16 // ring.None: the row has none that can be used
	requests     []*request
	keys         []keyspace.Key
	reads        int // under way
	last         int // how many rows the last one had
}

const (
	// mostMissing is how many rows one goroutine asks for.
	mostMissing = 256
	// missingReads is from how many reads of a group that are under way its rows are gathered: one can be at the shard while another is at the cache server.
	missingReads = 2
	// missingWait bounds that, since those may be waiting for something that these do not need: a lease, a table that is locked.
	missingWait = 5 * time.Millisecond
)

// add has a row asked for. key is that of r, and good as long as r is.
func (m *missing) add(r *request, key keyspace.Key) {
	w := m.worker
	if w.server.rowOps.Add(1) > int64(w.server.live().RowOps) {
		w.server.rowOps.Add(-1)
		w.stats.atLimit.rowOps++
		w.trend.refused()
		w.failRow(r, errManyRowOps)
		return
	}
	r.left, r.back = w.now, 0
	g := m.group(r, &key)
	if g.requests == nil {
		g.requests, g.keys = make([]*request, 0, g.last), make([]keyspace.Key, 0, g.last)
	}
	g.requests, g.keys = append(g.requests, r), append(g.keys, key)
	if len(g.requests) == mostMissing {
		m.read(g)
	}
	if !m.queued {
		m.queued = true
		w.loop.Submit(m.readAll) // false: the loop has ended, and with it every client
	}
}

func (m *missing) group(r *request, key *keyspace.Key) *missingGroup {
	server, owner := uint16(ring.None), uint16(ring.None)
	if r.at.By != nil {
		server = r.at.Copy.Server
	}
	if t := m.worker.routes.topology; t != nil {
		owner = t.RowShard(key)
	}
	for _, g := range m.groups {
		if g.keyspace == key.Keyspace && g.cache == server && g.shard == owner {
			return g
		}
	}
	m.groups = append(m.groups, &missingGroup{keyspace: key.Keyspace, cache: server, shard: owner})
	return m.groups[len(m.groups)-1]
}

func (m *missing) readAll() {
	m.queued = false
	for _, g := range m.groups {
		switch {
		case g.reads < missingReads:
			m.read(g)
		case len(g.requests) > 0 && !m.timed:
			m.timed = true
			m.worker.loop.AfterFunc(missingWait, m.readGathered)
		}
	}
	m.groups = slices.DeleteFunc(m.groups, func(g *missingGroup) bool { return g.reads == 0 })
}

// readGathered ends all waiting for other reads.
func (m *missing) readGathered() {
	m.timed = false
	for _, g := range m.groups {
		m.read(g)
	}
}

// read has a goroutine read the rows of a group, and empties it.
func (m *missing) read(g *missingGroup) {
	w := m.worker
	if len(g.requests) == 0 {
		return
	}
	s, requests, keys := w.server, g.requests, g.keys
	g.requests, g.keys, g.last = nil, nil, len(requests)
	g.reads++
	left := len(requests) // the loop's
	s.hands.do(func() {
		ctx, cancel := s.rowContext()
		defer cancel()
		deliver := func(at []int, rows []Row) {
			s.rowOps.Add(-int64(len(at)))
			there := slices.Clone(at)
			w.loop.Submit(func() {
				w.turn()
				for _, i := range there {
					m.complete(requests[i], &rows[i])
					requests[i] = nil
				}
				if left -= len(there); left == 0 {
					if g.reads--; g.reads < missingReads {
						m.read(g)
					}
				}
			})
		}
		if err := s.panics.Run(func() {
			failpoint.At(failpoint.RedisMissed)
			s.deps.Rows.Read(ctx, keys, deliver)
		}); err != nil {
			w.loop.Submit(func() { failUnanswered(requests, err, deliver) })
		}
	})
}

// failUnanswered delivers err for the requests that are not nil.
func failUnanswered(requests []*request, err error, deliver func(at []int, rows []Row)) {
	var at []int
	rows := make([]Row, len(requests))
	for i, r := range requests {
		if r != nil {
			at, rows[i].Err = append(at, i), err
		}
	}
	if len(at) > 0 {
		deliver(at, rows)
	}
}

func (m *missing) complete(r *request, row *Row) {
	w := m.worker
	defer recovery{w}.endClient(r.client)
	r.back = w.now
	if row.Err != nil {
		w.trend.refused()
		w.failRow(r, row.Err)
		return
	}
	if r.claim != nil {
		w.tracker.loaded(r.claim, *row)
	}
	cl := r.client
	first := cl != nil && cl.head == r
	w.rowFound(r, row.Found, row.Body)
	if first && cl.head != nil && cl.whole != w.now && cl.head.kind == kindRow {
		cl.conn.MoreFollows() // a hit does not wait for a miss, but rows that were missed together come at about the same time
	}
}
