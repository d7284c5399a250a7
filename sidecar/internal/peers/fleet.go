package peers

import (
	"slices"

	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/membership"
)

// mayHaveSQL reports whether a sidecar has the SQL port, or is of a build that does not tell.
func mayHaveSQL(m membership.Member) bool { return m.Meta.SQL || m.Meta.Revision == 0 }

// HasOlderSQL reports whether a live sidecar of revision 1 has the SQL port.
func (p *Peers) HasOlderSQL() bool {
	return slices.ContainsFunc(p.Members(), func(m membership.Member) bool {
		return m.State == membership.Alive && m.Meta.SQL && m.Meta.Revision == 1
	})
}

// SQLRank is Rank for the work that only present builds do, above all those with the SQL port, which come first.
func (p *Peers) SQLRank() int { return sqlRank(p.Members()) }

func sqlRank(all []membership.Member) (rank int) {
	self := slices.IndexFunc(all, func(m membership.Member) bool { return m.Self })
	if self < 0 {
		return 0
	}
	own := all[self]
	for _, m := range all {
		earlier := m.Meta.SQL && !own.Meta.SQL || m.Meta.SQL == own.Meta.SQL && m.Name < own.Name
		if m.State == membership.Alive && m.Meta.Revision > 0 && earlier {
			rank++
		}
	}
	return rank
}

// fleetOf counts the sidecars that share the shards' connections. One that gossip has given up may still be frozen.
func fleetOf(all []membership.Member) (f pgpool.Fleet) {
	othersHaveSQL := false
	for _, m := range all {
		othersHaveSQL = othersHaveSQL || m.Meta.SQL && !m.Self
		if m.State != membership.Alive {
			continue
		}
		if f.Sidecars++; mayHaveSQL(m) {
			f.SQL++
		}
	}
	f.Reaper = othersHaveSQL && sqlRank(all) < wait.Pollers // several, since any of them can freeze too
	return f
}
