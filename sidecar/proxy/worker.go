package proxy

import (
	"bytes"

	"ringside/internal/evloop"
	"ringside/internal/failpoint"
	"ringside/internal/panics"
	"ringside/internal/rowroute"
	"ringside/internal/vnodetable"
	"ringside/resp"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// worker is everything that belongs to one event loop.
type worker struct {
	server *Server
	loop   *evloop.Loop
	// commands is the server's table, or that of a pause.
	commands  *commands
	pause     pause
	slowlog   slowlog
	slowLines slowLines
	hot       sampler
	hasher    *ring.Hasher
	now       int64 // nanoseconds since the server was made, by the loop's clock; set by turn

	routes    routes
	upstreams map[upstreamKey]*upstream
	clients   map[int64]*client
	stats     stats

	free         freeRequests // without details
	freeDetailed freeRequests
	scratch      []byte       // a reply in the making
	name         []byte       // an entry's name in the making
	prefix       prefix       // what name begins with
	key          keyspace.Key // of the command being dispatched
	positions    []int        // of keys in it
	groups       groups       // of its keys by server
	spare        spareParts

	waits      waits
	gate       *gate // while plain keys are handed over; nil: none are
	lost       lost
	settler    settler
	missing    missing
	trend      trend
	callingOff map[*client]bool // commands that wait for data and are to be begun anew
	opening    map[*client]*opening
	placing    databaseSet // for which this worker has asked for a server

	near     near
	tracker  tracker
	surveyor *surveyor // answers INFO and CONFIG

	delivering bool // a Reader's caller is being given a row

	hub        *hub   // what clients listen to
	collecting bool   // replies made at once are elements of an EXEC's
	collected  []byte // that one, in the making
}

// routes is what a worker needs of the topology, worked out once per topology.
type routes struct {
	topology *topology.Topology
	// placement has the indexes of the cache servers that own the vnodes; ring.None before there is a topology.
	placement vnodetable.Table[uint16]
	rows      rowroute.Index
	// upstreams by index of the cache server: for protocol 2 and 3.
	upstreams [][2]*upstream
	// confirmations by index of the shard.
	confirmations []*shard.Confirmation
	// earlier are routes by topologies before it, for the rows of shards that are still at those.
	earlier []earlierRoute
	// scan is how SCAN goes through the servers; nil until somebody scans.
	scan *scanPlan
	// owners are the indexes of the cache servers that own anything, or still hold plain keys of others.
	owners []uint16
	// serving are those, and the servers that have a whole database or are about to get one.
	serving   []uint16
	databases [topology.Databases]databaseRoute
}

type upstreamKey struct {
	name, addr string
	proto, db  int
	spare      bool // see wholespare.go
	near       bool // see nearlink.go
}

func newWorker(s *Server, loop *evloop.Loop) *worker {
	w := &worker{
		server: s, loop: loop, hot: newSampler(), commands: s.commands, hasher: ring.NewHasher(),
		upstreams: map[upstreamKey]*upstream{}, clients: map[int64]*client{}, callingOff: map[*client]bool{}, opening: map[*client]*opening{}, stats: newStats(),
	}
	w.routes.placement = vnodetable.Pack(func(uint16) uint16 { return ring.None })
	for db := range w.routes.databases {
		w.routes.databases[db].server = ring.None
	}
	w.waits = defaultWaits()
	w.stats.slowFrom = s.live().SlowFrom
	w.hub = newHub(w)
	w.tracker.init(w)
	w.watchIdle()
	w.surveyor = newSurveyor(w)
	w.sampleRates()
	return w
}

// turn begins a turn's work: it takes the time and, when there is a new one, the topology.
func (w *worker) turn() {
	w.now = int64(w.loop.Now().Sub(w.server.started))
	if t := w.server.deps.Topology.Current(); t != w.routes.topology {
		w.adopt(t)
	}
}

// adopt makes t the topology that this worker acts by. Connections to servers that stay are kept.
func (w *worker) adopt(t *topology.Topology) {
	defer panics.Fatal() // half of a topology would send keys to the wrong servers
	w.unsettle()
	tables := w.server.tablesOf(t)
	r := routes{
		topology: t, rows: tables.rows,
		upstreams: make([][2]*upstream, len(t.Caches)), confirmations: make([]*shard.Confirmation, len(t.Shards)),
	}
	for i := range t.Caches {
		for p := range r.upstreams[i] {
			r.upstreams[i][p] = w.upstreamAt(upstreamKey{name: t.Caches[i].Name, addr: t.Caches[i].Addr, proto: p + 2})
		}
	}
	for i := range t.Shards {
		r.confirmations[i] = w.server.deps.Shards.Confirmation(t.Shards[i].Name)
	}
	for key, u := range w.upstreams {
		if !key.usedIn(t) {
			delete(w.upstreams, key)
			u.retire()
		}
	}
	w.routes = r
	w.adoptNear()
	before := w.gate
	w.openGate()
	w.routePlain()
	w.reviewAll()
	w.hub.ringChanged()
	w.hub.nameFeeds()
	w.keysMoved()
	w.reopen()
	if before != nil {
		// What waited at the gate before, at this one or no more.
		for cl, h := range before.waiting {
			h.wake(cl)
		}
	}
}

// newUpstream returns a connection to a cache server that is opened when it is first used.
func (w *worker) newUpstream(key upstreamKey) *upstream {
	u := &upstream{worker: w, name: key.name, addr: key.addr, proto: key.proto, db: key.db, spare: key.spare}
	if trust := w.server.deps.Trust; trust != nil {
		u.trust = trust(key.name)
	}
	return u
}

// local begins a request that is answered at once.
func (w *worker) local(cl *client) *request {
	cl.tracking().commandEnded() // a command that is refused before its handler runs counts too
	return w.newRequest(cl, w.stats.other, kindAway)
}

// replied takes an upstream's reply to one of its calls.
func (w *worker) replied(u *upstream, c call, frame []byte) {
	r := c.request
	defer recovery{w}.endClient(r.client)
	if r.client != nil {
		failpoint.At(failpoint.RedisReplied)
	}
	switch r.kind {
	case kindRow:
		w.rowReplied(u, r, c.part, frame)
	case kindJoin:
		w.joinReplied(r, frame)
	case kindTask:
		r.task.replied(w, u, c.part, frame)
	default:
		if frame[0] == '-' {
			w.stats.passedErrors++
			w.gotError(r.client)
			if bytes.HasPrefix(frame, []byte("-NOSCRIPT")) {
				u.taught = taught{} // somebody has flushed its scripts
			}
		}
		w.finish(r, frame)
	}
}

// refused takes the failure of a call: the reply will never come.
func (w *worker) refused(c call, err error) {
	r := c.request
	defer recovery{w}.endClient(r.client)
	switch r.kind {
	case kindRow:
		if c.part == stepEntry { // the other steps come before it, and it completes the request
			w.rowMissed(r) // the shard can still answer
		}
	case kindJoin:
		w.joinRefused(r, c.part, err)
	case kindTask:
		r.task.refused(w, c.part, err)
	default:
		w.fail(r, err)
	}
}

// pass sends a command on as it is.
func (w *worker) pass(cl *client, c *command, cmd resp.Command, u *upstream) {
	r := w.newRequest(cl, c.index, kindPass)
	if w.tracker.call.by != nil {
		w.tracker.sending(u)
	}
	if cmd.Raw != nil {
		u.send(cmd.Raw, r, 0)
		return
	}
	u.sendCommand(r, 0, cmd.Args...)
}
