package cache

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/each"
	"ringside/internal/redisinfo"
)

// watcherPrefix begins the names of the connections by which sidecars look after a server:
// "ringside-watch:<process>@<cluster>", with "?" at the end while the cluster does not use the server's process.
// Builds that know only format 1 leave out all from "@".
const watcherPrefix = "ringside-watch:"

// NoID stands for the id of a cluster of format 1, which has none.
const NoID = "v1"

// watcherIdle is how long a watcher may have been silent and still count: it asks several times a second.
const watcherIdle = time.Minute

// Onlooker is a sidecar that looks after a server, as the server's list of connections shows it.
type Onlooker struct {
	Process string
	Addr    string
	Cluster string // its id, or NoID; empty: the sidecar does not know it yet
	Uses    bool   // its cluster uses the server
	OldOnly bool   // its build knows only format 1
	// How long its connection has been open, and how long it has been silent, in whole seconds.
	Age, Idle time.Duration
}

func watcherName(process string, c ServerConfig, runID string) string {
	name := watcherPrefix + process + "@" + c.Cluster
	if c.RunID != runID {
		name += "?"
	}
	return name
}

// Onlookers lists the sidecars that look after a server, of whichever cluster.
func Onlookers(ctx context.Context, c redis.Cmdable) ([]Onlooker, error) {
	list, err := c.ClientList(ctx).Result()
	return onlookers(list), err
}

// onlookers finds the watchers in the reply to CLIENT LIST.
func onlookers(list string) []Onlooker {
	var out []Onlooker
	for _, c := range redisinfo.Clients(list) {
		if o, ok := ParseWatcher(c.Name); ok && c.Idle < watcherIdle {
			o.Addr, o.Age, o.Idle = c.Addr, c.Age, c.Idle
			out = append(out, o)
		}
	}
	return out
}

// ParseWatcher reads the name of a connection; false: it is not a watcher's. The result has only what that says.
func ParseWatcher(name string) (Onlooker, bool) {
	name, ok := strings.CutPrefix(name, watcherPrefix)
	if !ok {
		return Onlooker{}, false
	}
	name, unused := strings.CutSuffix(name, "?")
	process, cluster, named := strings.Cut(name, "@")
	if !named {
		cluster = NoID
	}
	return Onlooker{Process: process, Cluster: cluster, Uses: !unused, OldOnly: !named}, true
}

// Onlookers lists the sidecars that look after a server, except those of other clusters. ctx bounds it.
func (s *Servers) Onlookers(ctx context.Context, server string) ([]Onlooker, error) {
	srv := s.acquire(server)
	if srv == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownServer, server)
	}
	defer s.release(srv)
	all, err := Onlookers(ctx, srv.client)
	if err != nil {
		return nil, &ServerError{Server: server, Err: err}
	}
	out := each.Filter(all, func(o Onlooker) bool { return o.Uses || o.Cluster == "" || o.Cluster == srv.cfg.Cluster })
	return out, nil
}

// Watching returns the names of the sidecars that look after a server, by the server's own list of connections: also
// those that gossip does not reach. ctx bounds it.
func (s *Servers) Watching(ctx context.Context, server string) ([]string, error) {
	all, err := s.Onlookers(ctx, server)
	var names []string
	for _, o := range all {
		names = append(names, o.Process)
	}
	return names, err
}
