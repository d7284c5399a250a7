package proxy

import (
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/cache"
	"ringside/internal/evloop"
	"ringside/internal/panics"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// Deps is what the proxy is given. All of it is required, unless it says otherwise.
type Deps struct {
	Topology  *topology.Holder
	Keyspaces *keyspace.Set
	Rows      Rows
	Shards    Shards
	Cluster   Cluster
	// Plain carries keys; without it, keys that are still on a former owner cannot be used.
	Plain Plain
	// Credentials returns those of a cache server. It is called on the loops and must not block.
	Credentials func(server string) Credentials
	// OnIncarnation hears the run_id of a cache server at every connection. It is called on the loops and must not block.
	OnIncarnation func(server, runID string)
	// Trust, if set, returns what says whether the copies of rows on a cache server may be read. It is called on the
	// loops and must not block.
	Trust func(server string) *cache.Trust
	// OnNewerEpoch, if set, hears of a higher epoch that a cache server knows of. It is called on the loops and must not block.
	OnNewerEpoch func(epoch uint64)
	// VersionOf, if set, returns the redis_version that a cache server had when it was last probed; empty: none is
	// known. It is called on the loops and must not block.
	VersionOf func(server string) string
	// PlaceDatabase, if set, gives a server to a whole database that has none. It blocks until the topology says so.
	PlaceDatabase func(ctx context.Context, n int) error
	// SetKeyspaceEvents, if set, records notify-keyspace-events for all cache servers. It blocks.
	SetKeyspaceEvents func(ctx context.Context, value string) error
	// NextIDs, if set, draws ids for new rows of a keyspace. It blocks.
	NextIDs func(ctx context.Context, ks *keyspace.Keyspace, count int) ([]int64, error)

	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Server answers the application.
type Server struct {
	cfg       Config // as it was given; what can be changed is in current
	current   atomic.Pointer[Config]
	files     atomic.Pointer[Descriptors]
	deps      Deps
	keyspaces *keyspace.Set
	commands  *commands
	library   *library
	// pausedCommands is the table that workers use while writes are paused.
	pausedCommands func() *commands
	log            *slog.Logger
	panics         *panics.Reporter
	runID          string
	started        time.Time

	ctx        context.Context // ends when the server has stopped; all misses and writes run on it
	cancel     context.CancelFunc
	goroutines sync.WaitGroup // misses, name look-ups
	hands      *hands         // writes
	workers    []*worker
	readers    []*worker        // on the loops of other front ends: see Reader
	listener   *evloop.Listener // set before ready is closed
	ready      chan struct{}
	next       int // worker of the next client; on the first loop only
	lingering  int // refused connections that are still open; likewise

	lastID         atomic.Int64
	clients        atomic.Int64
	refusedClients atomic.Uint64
	rowOps         atomic.Int64
	privates       atomic.Int64              // connections of clients' own
	lent           atomic.Int64              // descriptors, by Borrow
	departures     atomic.Int64              // of subscribers, which the cache servers have not confirmed: see hub.departed
	lastSlow       atomic.Int64              // entries that the slow log ever had
	slowRequests   atomic.Uint64             // those of them that were Redis requests
	latencyReset   atomic.Int64              // those before are hidden from LATENCY
	sweeps         atomic.Int64              // commands under way that go through all names
	nextCrossSlot  atomic.Int64              // worker.now from which CROSSSLOT is logged again
	lastCrossSlot  atomic.Pointer[time.Time] // when it was last logged
	draining       atomic.Bool
	usedReaders    atomic.Int32
	nearRefusals   refusals
	slowSeed       maphash.Seed
	rule           rowroute.Rule
	tables         atomic.Pointer[vnodeTables] // of the topology that was prepared last
	writingSlow    atomic.Bool                 // a line about a slow request is being written
}

// yieldSeldom is how often a loop lets other goroutines run on its processor when they have one of their own. After 10 ms the runtime does so
// by itself.
const yieldSeldom = 10 * time.Millisecond

// New returns a server. It opens the event loops' descriptors and nothing else; runID is what INFO shows.
func New(cfg Config, deps Deps, runID string) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, deps: deps, keyspaces: deps.Keyspaces, commands: newCommands(), library: newLibrary(), pausedCommands: sync.OnceValue(pausedCommands), log: deps.Log, runID: runID,
		started: time.Now(), hands: newHands(), slowSeed: maphash.MakeSeed(), ready: make(chan struct{}),
	}
	s.rule = rowroute.Rule{Topologies: deps.Topology, ViewTTL: cfg.ViewTTL, ServeUnconfirmed: cfg.ServeUnconfirmed}
	s.rule.Partition, _ = deps.Cluster.(rowroute.Partition) // a Cluster without gossip cannot tell
	s.rule.Backlog, _ = deps.Cluster.(rowroute.Backlog)
	s.panics = panics.NewReporter(deps.Registerer, deps.Log)
	s.current.Store(&cfg)
	s.files.Store(&unlimitedDescriptors)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	loopConfig := evloop.Config{ReadBuffer: readAtOnce}
	if cfg.Loops < runtime.GOMAXPROCS(0) {
		loopConfig.YieldEvery = yieldSeldom
	}
	for range cfg.Loops {
		loop, err := evloop.New(loopConfig)
		if err != nil {
			for _, w := range s.workers {
				w.loop.Stop()
				_ = w.loop.Run() // releases what New has opened
			}
			return nil, fmt.Errorf("opening an event loop: %w", err)
		}
		w := newWorker(s, loop)
		loop.OnPanic(recovery{w}.onLoop)
		s.workers = append(s.workers, w)
	}
	if err := deps.Registerer.Register(newCollector(s)); err != nil {
		return nil, err
	}
	return s, nil
}

// Run serves until ctx ends, then stops at once: for a graceful stop call Drain first. It returns an error when it cannot listen or
// a loop fails.
func (s *Server) Run(ctx context.Context) error {
	if s.live().HasOpenDefault() {
		s.warnOfOpenDefault()
	}
	failed := make(chan error, len(s.workers)+1)
	var loops sync.WaitGroup
	for _, w := range s.workers {
		loops.Go(func() {
			if err := w.loop.Run(); err != nil {
				failed <- fmt.Errorf("event loop: %w", err)
			}
		})
	}
	listening := make(chan error, 1)
	s.workers[0].loop.Submit(func() { listening <- s.listen() })
	var err error
	select {
	case err = <-listening:
	case err = <-failed:
	}
	if err == nil {
		close(s.ready)
		select {
		case <-ctx.Done():
		case err = <-failed:
		}
	}
	s.cancel()
	for _, w := range s.workers {
		w.loop.Stop()
	}
	loops.Wait()
	s.goroutines.Wait()
	s.hands.end()
	return err
}

// Ready is closed when clients can connect.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Addr is where clients connect. Only after Ready.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

func (s *Server) port() int {
	if a, ok := s.listener.Addr().(*net.TCPAddr); ok {
		return a.Port
	}
	return 0
}

// listen runs on the first loop.
func (s *Server) listen() error {
	network, addr := "tcp", s.cfg.Listen
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		network, addr = "unix", path
	}
	at := evloop.ListenConfig{Network: network, Addr: addr, Mode: s.cfg.SocketMode}
	l, err := s.workers[0].loop.Listen(at, s.accept)
	if err != nil {
		return fmt.Errorf("listening for clients on %s: %w", s.cfg.Listen, err)
	}
	s.listener = l
	return nil
}

// accept deals new connections to the loops in turn. It runs on the first loop.
func (s *Server) accept(a *evloop.Accepted) {
	if !s.admitClient() {
		s.refuseClient(a)
		return
	}
	w := s.workers[s.next]
	s.next = (s.next + 1) % len(s.workers)
	if !w.loop.Submit(func() { w.roster.welcome(a) }) {
		s.clients.Add(-1)
		a.Close()
	}
}

// Drain stops accepting, lets every client have the replies to what it has sent so far, and closes its connection. It returns when no client
// is left, or with ctx's error. Clients that are idle are closed at once, those that go on sending when they are owed nothing for a moment.
func (s *Server) Drain(ctx context.Context) error {
	select {
	case <-s.ready:
	default:
		return nil // never began to listen
	}
	s.draining.Store(true)
	for _, w := range s.workers {
		w.loop.Submit(w.pause.end) // nobody is kept from leaving
	}
	s.workers[0].loop.Submit(s.listener.Close)
	ticker := time.NewTicker(drainLook)
	defer ticker.Stop()
	for look := 0; ; look++ {
		for _, w := range s.workers {
			w.loop.Submit(func() { w.roster.sendAway(look < drainPatience) })
		}
		if !wait.Tick(ctx, ticker.C) {
			return fmt.Errorf("%d clients still had requests under way: %w", s.clients.Load(), ctx.Err())
		}
		if s.clients.Load() == 0 {
			return nil
		}
	}
}

// While draining, the clients are looked at this often. One that has sent nothing since is taken for idle: what lies in the
// kernel's buffers would have been read by then. After so many looks nobody's pause is waited for any more.
const (
	drainLook     = 10 * time.Millisecond
	drainPatience = 10
)
