package peers

import (
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/internal/pollrelay"
	"ringside/internal/wait"
	"ringside/membership"
)

// Polls reports whether this sidecar is one of the few that poll the shards while no request needs them. They are the
// first wait.Pollers of each kind, so that no work is left to a sidecar that cannot do it: an older build relays no
// answer, and one without a keyspace or the SQL port does not look after it.
func (p *Peers) Polls() bool { return polls(p.Members()) }

func polls(all []membership.Member) bool {
	self := slices.IndexFunc(all, func(m membership.Member) bool { return m.Self })
	if self < 0 {
		return true
	}
	own := all[self]
	earlier := each.Count(all, func(m membership.Member) bool {
		return m.State == membership.Alive && m.Name < own.Name && sameKind(m.Meta, own.Meta)
	})
	return earlier < wait.Pollers
}

// RelayRole returns this sidecar's part in the relay of polls, and a name for its kind.
func (p *Peers) RelayRole() (role pollrelay.Role, kind string) { return relayRole(p.Members()) }

func relayRole(all []membership.Member) (role pollrelay.Role, kind string) {
	self := slices.IndexFunc(all, func(m membership.Member) bool { return m.Self })
	if self < 0 {
		return pollrelay.Solo, ""
	}
	own := all[self].Meta
	alike := each.Count(all, func(m membership.Member) bool {
		return m.State == membership.Alive && sameKind(m.Meta, own)
	})
	kind = fmt.Sprintf("%d %t %x", own.Revision, own.SQL, own.Keyspaces)
	switch {
	case alike <= wait.Pollers:
		return pollrelay.Solo, kind
	case polls(all):
		return pollrelay.Poller, kind
	}
	return pollrelay.Follower, kind
}

// sameKind reports whether two sidecars do the same upkeep on the shards.
func sameKind(a, b membership.Meta) bool {
	return a.Revision == b.Revision && a.SQL == b.SQL && a.Keyspaces == b.Keyspaces
}
