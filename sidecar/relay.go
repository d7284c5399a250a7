package sidecar

import (
	"ringside/cache"
	"ringside/internal/pollrelay"
	"ringside/sidecar/topology"
)

// relayPrefix begins the relay's keys. Every release takes a name under rs:copy: for its own, and so moves none of
// them.
const relayPrefix = cache.Prefix + "copy:poll:"

// wireRelay builds what passes the answers of polls between the sidecars.
func (s *Sidecar) wireRelay() *pollrelay.Relay {
	return pollrelay.New(pollrelay.Deps{Layout: s.relayLayout, Prefix: relayPrefix, Open: s.servers.Checked, Log: s.log})
}

func (s *Sidecar) relayLayout() (l pollrelay.Layout) {
	t := s.topology.Current()
	if t == nil {
		return l
	}
	l.Role, l.Kind = s.peers.RelayRole()
	l.Kind += " " + s.cfg.Invalidation // a sidecar that follows the WAL needs pollers that do, or it claims no lease
	for _, c := range t.Caches {
		if c.State == topology.Active && c.RunID != "" {
			l.Servers = append(l.Servers, pollrelay.Server{Name: c.Name, RunID: c.RunID, Gen: c.Gen})
		}
	}
	return l
}
