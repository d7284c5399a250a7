package topologycopy

import (
	"cmp"
	"context"
	"encoding/base64"
	"log/slog"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// laterTimeout is how long a caller that has a topology already waits for a server.
const laterTimeout = 2 * time.Second

// Opener returns a new client of a server. If the server has a RunID, the client reaches that process or fails.
type Opener func(c topology.Cache, timeout time.Duration) *redis.Client

// OpenWith returns the Opener of a sidecar. withCredentials adds its credentials to a server.
func OpenWith(servers *cache.Servers, withCredentials func(topology.Cache) cache.ServerConfig) Opener {
	return func(c topology.Cache, timeout time.Duration) *redis.Client {
		return servers.Open(withCredentials(c), timeout)
	}
}

// Finder reads the copies. It changes nothing. Set the fields before use. Safe for concurrent use.
type Finder struct {
	Open Opener
	// Config returns the configuration as it was last read.
	Config func() *config.Config
	Scope  string // see deployment.Scope
	Log    *slog.Logger
}

// Latest returns the topology that a sidecar without a catalog would start with: the later of saved and the copy, or
// nil if there is neither. It is for commands. open is deployment.Deployment.Cache.
func Latest(
	ctx context.Context, cfg *config.Config, scope string, open func(name, addr string, db int) *redis.Client,
	saved *topology.Topology,
) *topology.Topology {
	f := Finder{
		Open:   func(c topology.Cache, _ time.Duration) *redis.Client { return open(c.Name, c.Addr, 0) },
		Config: func() *config.Config { return cfg }, Scope: scope, Log: slog.New(slog.DiscardHandler),
	}
	return cmp.Or(f.FindLater(ctx, saved).Topology, saved)
}

// listed returns the configuration's servers, except those whose address only Sentinels know.
func (f *Finder) listed() (servers []topology.Cache) {
	for _, c := range f.Config().Caches {
		if c.Sentinel == nil {
			servers = append(servers, topology.Cache{Name: c.Name, Addr: c.Addr})
		}
	}
	return servers
}

func (f *Finder) signer() signer {
	s := signer{scope: f.Scope}
	for _, text := range f.Config().Gossip.Keys {
		key, _ := base64.StdEncoding.DecodeString(string(text)) // a sidecar refuses a key that is not base64
		s.keys = append(s.keys, key)
	}
	return s
}

// Found is the result of a search. The zero value says that the servers show no cluster.
type Found struct {
	// Topology is the newest copy that the markers confirm; nil if there is none, or it is no later than the
	// caller's own.
	Topology *topology.Topology
	// Marker is the cluster's latest.
	Marker topology.Marker
}

// Find asks the listed servers, and then those that the newest copy names, until it names no others. Each server has
// timeout to answer.
func (f *Finder) Find(ctx context.Context, listed []topology.Cache, timeout time.Duration) Found {
	return f.find(ctx, listed, nil, timeout)
}

// FindLater is Find for a successor of own, which may be nil. It begins with the servers of own and of the
// configuration.
func (f *Finder) FindLater(ctx context.Context, own *topology.Topology) Found {
	return f.find(ctx, f.listed(), own, laterTimeout)
}

func (f *Finder) find(ctx context.Context, listed []topology.Cache, own *topology.Topology, timeout time.Duration) Found {
	s := &search{Finder: f, signer: f.signer(), timeout: timeout, known: own, asked: map[string]bool{}}
	cluster := ""
	if own != nil {
		listed, cluster = slices.Concat(own.Caches, listed), own.ID()
	}
	s.ask(ctx, listed)
	if cluster == "" {
		cluster = clusterOf(s.sights, f.Scope)
	}
	if cluster == "" {
		return Found{}
	}
	for more := true; more; {
		lead := newest(s.sights, cluster, func(*record) bool { return true })
		more = lead != nil && s.ask(ctx, lead.Caches)
	}
	markers := markersOf(s.sights, cluster)
	found := Found{
		Topology: newest(s.sights, cluster, func(r *record) bool { return r.confirmedBy(markers) }),
		Marker:   topology.Latest(markers, cluster),
	}
	if own != nil && !follows(found.Topology, own) {
		found.Topology = nil
	}
	return found
}

// follows reports whether t, which may be nil, is a later topology of own's cluster.
func follows(t, own *topology.Topology) bool {
	return t != nil && t.Epoch > own.Epoch && own.Identity().SameCluster(t.Identity())
}

// search is one call of find.
type search struct {
	*Finder
	signer  signer
	timeout time.Duration
	known   *topology.Topology // the last one decoded, beside which the next decodes faster
	asked   map[string]bool    // by address
	sights  []sight
}

// answer is a sight whose copy is not opened yet.
type answer struct {
	sight
	fields map[string]string
	err    error
}

// ask adds the sights of those servers that were not asked yet, and reports whether there were any.
func (s *search) ask(ctx context.Context, servers []topology.Cache) bool {
	var unasked []topology.Cache
	for _, c := range servers {
		if !s.asked[c.Addr] && c.Addr != topology.UnknownAddr(c.Name) {
			s.asked[c.Addr] = true
			unasked = append(unasked, c)
		}
	}
	for _, a := range each.ParallelMap(unasked, func(c topology.Cache) answer { return s.read(ctx, c) }) {
		if a.err != nil {
			s.Log.Debug("a cache server does not show its copy of the topology", "server", a.name, "error", a.err)
			continue
		}
		var err error
		if a.copy, err = s.signer.open(a.fields, s.known); err != nil {
			s.Log.Warn("ignoring the copy of the topology on a cache server", "server", a.name, "error", err)
		} else if a.copy != nil {
			s.known = a.copy.topology
		}
		s.sights = append(s.sights, a.sight)
	}
	return len(unasked) > 0
}

// read asks whichever process is at a server's address. It reads the marker first: by C1, the copy is then no older.
func (s *search) read(ctx context.Context, c topology.Cache) answer {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	client := s.Open(topology.Cache{Name: c.Name, Addr: c.Addr}, s.timeout)
	defer client.Close()
	facts, err := cache.Examine(ctx, client)
	a := answer{sight: sight{name: c.Name, runID: facts.RunID, evicts: facts.Evicts != ""}, err: err}
	if a.err == nil {
		a.marker, a.err = topology.ParseMarker(facts.Marker)
	}
	if a.err == nil {
		a.fields, a.err = readFields(ctx, client)
	}
	return a
}
