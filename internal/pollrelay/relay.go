package pollrelay

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/cacheprobe"
	"ringside/internal/wait"
)

const (
	// copies is how many cache servers carry a shard's answers. With one, its death would make all followers connect.
	copies = 2
	// layoutLife is how long a Layout is used before Deps.Layout is asked again.
	layoutLife = time.Second
	// connections is how many a poller may have to one cache server.
	connections = 4
	// storeTimeout bounds each command of a poller. A later reply would be of no use.
	storeTimeout = time.Second
)

// Role is a sidecar's part in the relay.
type Role uint8

const (
	Solo     Role = iota // it polls, and no sidecar needs its answers
	Poller               // it polls, and stores the answers
	Follower             // it reads them
)

// Server is one generation of a cache server.
type Server struct {
	Name, RunID string
	Gen         uint64
}

// Layout is what a sidecar knows of the cluster. Sidecars that disagree on it only miss each other's answers.
type Layout struct {
	Role Role
	// Kind is equal for the sidecars that ask a shard the same questions. Each kind has its own keys.
	Kind    string
	Servers []Server // those that are in use
}

// Deps is what a Relay works with.
type Deps struct {
	Layout func() Layout
	// Prefix begins the names of the keys.
	Prefix string
	// Open returns a client whose connections reach that process of the server, or fail.
	Open func(server, runID string, connections int, timeout time.Duration) (*redis.Client, error)
	Log  *slog.Logger
}

// Relay has the channels of one sidecar, and is the cacheprobe.Reader of its probes. It is safe for concurrent use.
type Relay struct {
	deps Deps

	mu       sync.Mutex // guards the following, and the state of the channels
	layout   Layout
	askedAt  time.Time // for layout
	channels []*Channel
	clients  map[Server]*redis.Client // of a poller
	closed   bool

	sending sync.WaitGroup
}

// New returns a Relay without channels. It does no I/O.
func New(deps Deps) *Relay { return &Relay{deps: deps, clients: map[Server]*redis.Client{}} }

// Lent lends a Relay to a component whose released configuration has no field for it. The wiring embeds it in a value
// that the component is given.
type Lent struct{ Relay *Relay }

func (s Lent) relay() *Relay { return s.Relay }

// Of returns the Relay of a value that embeds Lent, and otherwise one that stays Solo.
func Of[T any](value T) *Relay {
	if shared, ok := any(value).(interface{ relay() *Relay }); ok {
		return shared.relay()
	}
	return New(Deps{Layout: func() Layout { return Layout{} }})
}

// Join returns a channel, which must be closed. subject says whose answers it carries, the same in all sidecars.
func (r *Relay) Join(subject string) *Channel {
	c := &Channel{relay: r, subject: subject, news: wait.NewTrigger()}
	r.mu.Lock()
	defer r.mu.Unlock()
	c.place(r.layout)
	r.channels = append(r.channels, c)
	return c
}

// lock takes mu, with a layout that is not older than layoutLife.
func (r *Relay) lock() {
	r.mu.Lock()
	if r.closed || time.Since(r.askedAt) < layoutLife {
		return
	}
	before := r.layout
	r.layout, r.askedAt = r.deps.Layout(), time.Now()
	if r.layout.Kind != before.Kind || !slices.Equal(r.layout.Servers, before.Servers) {
		for _, c := range r.channels {
			c.place(r.layout)
		}
	}
	r.closeUnusedClients()
}

// closeUnusedClients is called with mu held.
func (r *Relay) closeUnusedClients() {
	for server, client := range r.clients {
		if r.layout.Role != Poller || !slices.Contains(r.layout.Servers, server) {
			_ = client.Close() // what is in flight may fail
			delete(r.clients, server)
		}
	}
}

// client is called with mu held.
func (r *Relay) client(s Server) (*redis.Client, error) {
	if r.clients[s] == nil {
		client, err := r.deps.Open(s.Name, s.RunID, connections, storeTimeout)
		if err != nil {
			return nil, err
		}
		r.clients[s] = client
	}
	return r.clients[s], nil
}

// Keys implements cacheprobe.Reader. Pollers read too: they are ready to follow at once, and all probes are alike.
func (r *Relay) Keys(server string) (keys []string) {
	r.lock()
	defer r.mu.Unlock()
	if r.layout.Role == Solo {
		return nil
	}
	for _, c := range r.channels {
		if b := c.boardOn(server); b != nil {
			keys = append(keys, b.listKey, b.answerKey)
		}
	}
	return keys
}

// OnReading implements cacheprobe.Reader.
func (r *Relay) OnReading(reading cacheprobe.Reading) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.channels {
		b := c.boardOn(reading.Server)
		if b == nil || b.server.Gen != reading.Gen {
			continue
		}
		if i := slices.Index(reading.Keys, b.listKey); i >= 0 {
			c.read(b, parseList(reading.Values[i]), reading.Values[i+1], reading.Sent)
		}
	}
}

// Close closes the connections. The Relay is Solo from then on.
func (r *Relay) Close() {
	r.mu.Lock()
	r.closed, r.layout = true, Layout{}
	r.closeUnusedClients()
	r.mu.Unlock()
	r.sending.Wait()
}

// board is the two keys of one channel on one server.
type board struct {
	server             Server
	listKey, answerKey string

	seen    sightings // by a follower
	pending int       // a poller's commands that are under way
}

// boardsOf chooses the servers of a subject by rendezvous hashing, so that few change when one joins or leaves.
func boardsOf(prefix, subject string, l Layout) []*board {
	boards := make([]*board, len(l.Servers))
	for i, s := range l.Servers {
		digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %d", subject, l.Kind, s.Name, s.RunID, s.Gen))
		name := fmt.Sprintf("%s%x", prefix, digest[:16])
		boards[i] = &board{server: s, listKey: name + ":tickets", answerKey: name + ":answer", seen: sightings{}}
	}
	slices.SortFunc(boards, func(a, b *board) int { return cmp.Compare(a.listKey, b.listKey) })
	return boards[:min(len(boards), copies)]
}
