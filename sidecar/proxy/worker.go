package proxy

import (
	"bytes"

	"ringside/internal/evloop"
	"ringside/internal/failpoint"
	"ringside/internal/keyplace"
	"ringside/internal/panics"
	"ringside/resp"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/vnodetable"
	"ringside/sidecar/topology"
)

// worker is one event loop's share of the server. It dispatches commands, routes them and completes their requests.
// Each feature beyond that is a part with its own state: see parts.go.
type worker struct {
	server *Server
	loop   *evloop.Loop
	// commands is the server's table, or that of a pause.
	commands *commands
	pause    pause
	slowlog  slowlog
	hot      sampler
	hasher   *ring.Hasher
	now      int64 // nanoseconds since the server was made, by the loop's clock; set by turn

	routes    routes
	upstreams map[upstreamKey]*upstream
	roster    roster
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

	waits waits
	trend trend

	delivering bool // a Reader's caller is being given a row

	// The parts, each with its own state. Those that every command looks at are not behind a pointer.
	openings openings
	change   ringChange
	wholes   wholeDatabases
	multi    transactor
	sweeper  sweeper
	missing  missing
	near     near
	tracker  tracker
	surveyor *surveyor
	hub      *hub
}

// routes is what a worker needs of the topology, worked out once per topology.
type routes struct {
	topology *topology.Topology
	// placement has the indexes of the cache servers that own the vnodes; ring.None before there is a topology.
	placement vnodetable.Table[uint16]
	// keys says which plain keys a pool of twemproxy places instead.
	keys keyplace.Map
	rows rowroute.Index
	// upstreams by index of the cache server: for protocol 2 and 3.
	upstreams [][2]*upstream
	// confirmations by index of the shard.
	confirmations []*shard.Confirmation
	// earlier are routes by topologies before it, for the rows of shards that are still at those.
	earlier []earlierRoute
	// owners are the indexes of the cache servers that own anything, or still hold plain keys of others.
	owners []uint16
	// serving are those, and the servers that have a whole database or are about to get one.
	serving []uint16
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
		upstreams: map[upstreamKey]*upstream{}, stats: newStats(), waits: defaultWaits(),
	}
	w.routes.placement = vnodetable.Pack(func(uint16) uint16 { return ring.None })
	w.stats.slowFrom = s.live().SlowFrom
	s.observe(func(o loadObserver) { o.AddCounter(w.hot.tags) })
	w.initParts()
	w.watchIdle()
	w.stats.meter.sampleRates()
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
	w.openings.unsettle()
	tables := w.server.tablesOf(t)
	r := routes{
		topology: t, keys: tables.keys, rows: tables.rows,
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
	var unused []*upstream
	for key, u := range w.upstreams {
		if !key.usedIn(t) {
			delete(w.upstreams, key)
			unused = append(unused, u)
		}
	}
	w.routes, w.sweeper.plan = r, nil
	w.near.adopt()
	before := w.change.gate
	w.change.openGate()
	w.routePlain()
	for _, u := range unused {
		u.retire() // only now: what fails with it may send again at once, by the new routes
	}
	w.reviewAll()
	w.hub.ringChanged()
	w.hub.nameFeeds()
	w.keysMoved()
	w.openings.reopen()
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
		w.server.countErrorReply(u, r, frame)
		w.joinReplied(r, c.part, frame)
	case kindTask:
		w.server.countErrorReply(u, r, frame)
		r.task.replied(w, u, c.part, frame)
	default:
		if frame[0] == '-' {
			w.stats.passedErrors++
			w.server.countErrorReply(u, r, frame)
			w.tracker.gotError(r.client)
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
