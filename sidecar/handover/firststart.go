package handover

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// The functions of this file serve a sidecar that has no topology yet, and is about to make the first one.

// Sight is what a server of the configuration shows.
type Sight struct {
	cache.Facts
	Marker    topology.Marker
	Onlookers []cache.Onlooker
	Callers   bool  // sidecars send it plain keys
	Keys      int64 // of applications; counted only where there is no marker
}

// Survey looks at a server, and changes nothing. The server has so long to answer first, and so long for all.
func (c *Carrier) Survey(ctx context.Context, server cache.ServerConfig, first, all time.Duration) (s Sight, err error) {
	client := c.deps.Servers.Open(server, c.cfg.StepTimeout)
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, max(first, all))
	defer cancel()
	meeting, met := context.WithTimeout(ctx, first)
	defer met()
	if s.Facts, err = cache.Examine(meeting, client); err != nil || s.Unfit != "" {
		return s, serverError(server.Name, err)
	}
	if s.Marker, err = topology.ParseMarker(s.Facts.Marker); err != nil {
		return s, serverError(server.Name, err)
	}
	if s.Onlookers, err = cache.Onlookers(ctx, client); err != nil && !cache.IsMissing(err) {
		return s, serverError(server.Name, err)
	}
	if s.Marker.Epoch > 0 {
		return s, nil
	}
	s.Callers = len(callers(client.ClientList(ctx).Val())) > 0
	s.Keys, err = cache.CountKeys(ctx, client)
	return s, serverError(server.Name, err)
}

// ForgetCopies deletes the copies of rows that a former cluster has left on a server.
func (c *Carrier) ForgetCopies(ctx context.Context, server cache.ServerConfig) error {
	client := c.deps.Servers.Open(server, c.cfg.StepTimeout)
	defer client.Close()
	return serverError(server.Name, cache.DeleteEntries(ctx, client))
}

const (
	// foundingName is the lease of the sidecar that is choosing a new cluster's id.
	foundingName = cache.Prefix + "founding"
	// foundingTTL is how long a sidecar that dies with the lease holds the others up.
	foundingTTL  = 30 * time.Second
	foundingPoll = 50 * time.Millisecond
)

// LeaseFounding takes the founding lease on each of the servers, which all sidecars must give in the same order. It
// waits for a lease that another sidecar holds, and stops once a server has a marker: the id is chosen then. A server
// that fails is left out. Without the leases, sidecars that see different servers could choose two ids:
//
//  1. Sidecar A finds c1 down and c2 unmarked. c1 starts. Sidecar B finds both unmarked.
//  2. A marks c2 with its id, and B marks c1 with another.
func (c *Carrier) LeaseFounding(ctx context.Context, servers []cache.ServerConfig) (release func()) {
	token := rand.Text()
	var clients []*redis.Client
	for _, server := range servers {
		client := c.deps.Servers.Open(server, c.cfg.StepTimeout)
		clients = append(clients, client)
		if marked := awaitFounding(ctx, client, token); marked {
			break
		}
	}
	return func() {
		for _, client := range clients {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.cfg.StepTimeout/10)
			_ = c.scripts.resign.Run(ctx, client, []string{foundingName}, token).Err() // else the lease expires
			cancel()
			_ = client.Close()
		}
	}
}

// awaitFounding waits until it has a server's founding lease, the server has a marker, or it fails.
func awaitFounding(ctx context.Context, client *redis.Client, token string) (marked bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*foundingTTL)
	defer cancel()
	for {
		if n, err := client.Exists(ctx, topology.MarkerName).Result(); err != nil || n > 0 {
			return n > 0
		}
		err := client.SetArgs(ctx, foundingName, token, redis.SetArgs{Mode: "NX", TTL: foundingTTL}).Err()
		if !errors.Is(err, redis.Nil) || wait.Sleep(ctx, foundingPoll) != nil {
			return false
		}
	}
}

// Reserve gives a server a marker if it has none, and returns the one that it has then. Of sidecars that start together
// without a catalog, the first one to do so has chosen the cluster's id.
func (c *Carrier) Reserve(ctx context.Context, server cache.ServerConfig, m topology.Marker) (topology.Marker, error) {
	client := c.deps.Servers.Open(server, c.cfg.StepTimeout)
	defer client.Close()
	if err := c.scripts.marker.Run(ctx, client, []string{topology.MarkerName}, "", m.String()).Err(); err != nil && !errors.Is(err, redis.Nil) {
		return topology.Marker{}, serverError(server.Name, err)
	}
	m, _, err := readMarker(ctx, client)
	return m, serverError(server.Name, err)
}

// Misplaced counts the keys on a server that it does not own by t. Of a large server it looks at a part.
func (c *Carrier) Misplaced(ctx context.Context, server cache.ServerConfig, t *topology.Topology) (topology.Strays, error) {
	client := c.deps.Servers.Open(server, c.cfg.StepTimeout)
	defer client.Close()
	strays, err := countMisplaced(ctx, client, t, server.Name)
	return strays, serverError(server.Name, err)
}
