package reconcile

import (
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/membership"
)

// deadVoterTTL is how long a dead sidecar still counts as a voter that abstains, so that a sidecar that is cut off
// from the others does not soon become a majority.
const deadVoterTTL = time.Minute

// Tally is the count of all sidecars' votes against cache servers.
type Tally struct {
	live   []string // the live sidecars, sorted
	voters int      // the size of the electorate
	// oldBuilds says that a voter would give up a dead disposable server even while most servers are down.
	oldBuilds bool
	// Against lists, by server, the sidecars that vote against it, and by remark those that make it.
	Against map[string][]string
}

// countVotes counts the votes of the live members. Members that died recently count as abstaining, and the electorate
// is at least minVoters.
func countVotes(members []membership.Member, now time.Time, minVoters int) Tally {
	v := Tally{Against: map[string][]string{}}
	for i := range members {
		m := &members[i]
		switch {
		case m.State == membership.Dead && now.Sub(m.Since) < deadVoterTTL:
			v.voters++
		case m.State == membership.Alive:
			v.voters++
			v.live = append(v.live, m.Name)
			for _, server := range m.Votes {
				v.Against[server] = append(v.Against[server], m.Name)
			}
		default:
			continue
		}
		v.oldBuilds = v.oldBuilds || m.Meta.Revision == 0
	}
	slices.Sort(v.live)
	v.voters = max(v.voters, minVoters)
	return v
}

// Needed returns how many votes take a server down: more than half of the electorate.
func (v *Tally) Needed() int { return v.voters/2 + 1 }

// majority reports whether most sidecars vote against a server.
func (v *Tally) majority(server string) bool { return len(v.Against[server]) >= v.Needed() }

// mayGiveUp is majority without the votes that rest on a fault of the voter's own.
func (v *Tally) mayGiveUp(server string) bool {
	unasked := v.Against[ownFaultRemark(server)]
	votes := slices.DeleteFunc(slices.Clone(v.Against[server]), func(voter string) bool {
		return slices.Contains(unasked, voter)
	})
	return len(votes) >= v.Needed()
}

// rank returns the position of self among the sidecars that can act for these servers: the live ones that vote against
// none of them. It returns -1 if self is not among them.
func (v *Tally) rank(self string, servers ...string) int {
	rank := 0
	for _, name := range v.live {
		votesAgainst := slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(v.Against[s], name) })
		switch {
		case name == self && votesAgainst:
			return -1
		case name == self:
			return rank
		case !votesAgainst:
			rank++
		}
	}
	return -1
}

// voterRank returns the position of self among the sidecars that vote against a server, or -1. Only one of those takes
// the server out of the ring, because its own vote is current, while gossiped votes are always a little old.
func (v *Tally) voterRank(self, server string) int {
	return slices.Index(slices.Sorted(slices.Values(v.Against[server])), self)
}

// votedDown returns those of the servers that self votes against, and its voterRank for the first of them.
func (v *Tally) votedDown(self string, servers []string) (names []string, rank int) {
	names = each.Filter(servers, func(name string) bool { return v.voterRank(self, name) >= 0 })
	if len(names) == 0 {
		return nil, -1
	}
	return names, v.voterRank(self, names[0])
}

// withoutMajority returns those of the servers whose votes are no majority of the given number of sidecars.
func (v *Tally) withoutMajority(servers []string, sidecars int) []string {
	return each.Filter(servers, func(name string) bool { return 2*len(v.Against[name]) <= sidecars })
}
