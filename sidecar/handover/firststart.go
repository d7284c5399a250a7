package handover

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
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
