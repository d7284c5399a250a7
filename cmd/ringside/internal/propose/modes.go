package propose

import (
	"slices"

	"ringside/internal/redisinfo"
	"ringside/sidecar/topology"
)

// chooseModes decides the plain_keys of each server. The servers have been surveyed.
func (d *draft) chooseModes() {
	spreadPool := d.pool != nil && !d.whole
	keep := d.whole || d.hasKeys() || spreadPool
	for i := range d.servers {
		s := &d.servers[i]
		switch {
		case spreadPool && d.pool.ejects:
			s.mode = topology.Disposable
		case keep && !s.evictsFreely(): // keep would say that keys must stay which the server's policy lets go
			s.mode = topology.Keep
		}
	}
}

// commonMode returns the plain_keys that all servers have; empty if they differ, or have the default.
func (d *draft) commonMode() topology.Mode {
	first := d.servers[0].mode
	if slices.ContainsFunc(d.servers, func(s server) bool { return s.mode != first }) {
		return ""
	}
	return first
}

func (s server) evictsFreely() bool {
	return redisinfo.EvictsFreely(s.facts.Usage.Policy, s.mode == topology.Disposable)
}

func (d *draft) allEvictFreely() bool {
	return !slices.ContainsFunc(d.servers, func(s server) bool { return !s.evictsFreely() })
}
