package handover

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/sidecar/topology"
)

// raised returns m with at least this epoch.
func raised(m topology.Marker, epoch uint64) topology.Marker {
	m.Epoch = max(m.Epoch, epoch)
	return m
}

// forward returns m with at least this epoch, in which the hand-over of since has come to at least this step. Hand-overs that are over are left
// out: live are those that the topology of that epoch still has. Whoever acts by a topology that has others is kept out by the epoch.
func forward(m topology.Marker, epoch, since uint64, step topology.Step, live []uint64) topology.Marker {
	if m.Steps[since] >= topology.Handed {
		step = m.Steps[since] // it has ended, one way or the other
	}
	next := raised(m, epoch)
	next.Steps = map[uint64]topology.Step{since: max(m.Steps[since], step)}
	for _, other := range live {
		if s, ok := m.Steps[other]; ok && other != since {
			next.Steps[other] = s
		}
	}
	for other, s := range m.Steps {
		if other > epoch { // of a topology that we have not heard of yet
			next.Steps[other] = s
		}
	}
	return next
}

// stamped returns m as the marker of a server of t's cluster.
func (c *Carrier) stamped(m topology.Marker, t *topology.Topology, server string) topology.Marker {
	if t.ID() == "" {
		return m
	}
	m.Cluster, m.Server, m.Scope = t.ID(), server, c.deps.Scope
	if m.Epoch <= t.Epoch {
		m.Ring = t.RingDigest()
	}
	if i := t.CacheIndex(server); i >= 0 && t.Caches[i].Kept == topology.CameWithKeys {
		m.Found = true
	}
	return m.Raised(t.Format())
}

// liveAt lists the hand-overs that t has from a server.
func liveAt(t *topology.Topology, server string) []uint64 {
	var live []uint64
	for _, h := range t.Handovers {
		if h.From == server {
			live = append(live, h.Since)
		}
	}
	return live
}

// readMarker returns a server's marker.
func readMarker(ctx context.Context, client redis.Cmdable) (m topology.Marker, text string, err error) {
	text, err = client.Get(ctx, topology.MarkerName).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		return m, "", err
	}
	m, err = topology.ParseMarker(text)
	return m, text, err
}

// rebuiltMarker returns what stands in for the marker of a server that has evicted it. It keeps out all earlier
// topologies, since any of them may have been kept out before. A hand-over has the step at which this sidecar saw it
// end, or else is Handed if the copies are sealed. A hold is not restored: see driver.restorable.
func (c *Carrier) rebuiltMarker(ctx context.Context, t *topology.Topology, server string) topology.Marker {
	m := topology.Marker{Epoch: t.Epoch, Steps: map[uint64]topology.Step{}}
	for _, h := range t.Handovers {
		if h.From == server {
			m.Steps[h.Since] = c.knownStep(ctx, t, h)
		}
	}
	return m
}

// sealTimeout bounds the search for a seal. The driver repeats it, so a silent new owner need not keep the marker away.
const sealTimeout = 500 * time.Millisecond

func (c *Carrier) knownStep(ctx context.Context, t *topology.Topology, h topology.Handover) topology.Step {
	for _, p := range c.Progress() {
		if p.From == h.From && p.Since == h.Since && p.Step >= topology.Handed {
			return p.Step
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	all, _ := c.destinations(t, h) // none after an error
	if sealed, _ := anySealed(ctx, all); sealed && databasesSealed(ctx, all) {
		return topology.Handed
	}
	return topology.Open
}

// markerTries bounds how often a marker is changed again because somebody else has changed it meanwhile.
const markerTries = 50

var errMarkerBusy = errors.New("the marker is changed by others all the time")

// changeMarker makes a server's marker what f says of it, in one atomic step, and returns it. f may be called several times.
func (c *Carrier) changeMarker(ctx context.Context, client redis.Cmdable, server string, f func(topology.Marker) topology.Marker) (topology.Marker, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.StepTimeout)
	defer cancel()
	for range markerTries {
		m, text, err := readMarker(ctx, client)
		if err != nil {
			return m, serverError(server, err)
		}
		t := c.deps.Current()
		if m.Cluster != "" && m.Cluster != t.ID() {
			return m, serverError(server, foreignError(foreign, server, m))
		}
		if m.Server != "" && m.Server != server {
			return m, serverError(server, reject("it has the marker of cache server %s", m.Server))
		}
		if text == "" && t.Format() > topology.Format1 {
			m = c.rebuiltMarker(ctx, t, server)
		}
		next := c.stamped(f(m), t, server)
		if next.String() == text {
			return next, nil
		}
		done, err := c.scripts.marker.Run(ctx, client, []string{topology.MarkerName}, text, next.String()).Int64()
		if err != nil {
			return m, serverError(server, err)
		}
		if done == 1 {
			return next, nil
		}
	}
	return topology.Marker{}, serverError(server, errMarkerBusy)
}

// raise sees to it that a server's marker has at least this epoch.
func (c *Carrier) raise(ctx context.Context, client redis.Cmdable, server string, epoch uint64) error {
	_, err := c.changeMarker(ctx, client, server, func(m topology.Marker) topology.Marker { return raised(m, epoch) })
	return err
}
