package reconcile

import (
	"slices"
	"time"

	"ringside/membership"
	"ringside/sidecar/topology"
)

// This file decides which state each cache server should be in. It is pure: the Prober supplies the statuses, and the
// CacheReconciler acts.
//
// Each sidecar votes by its own probes. A server goes down only when most sidecars vote against it, so one sidecar's
// bad network moves no keys.

// healthyToReturn is how long a server that is down must have been healthy before it returns.
const healthyToReturn = time.Second

// deadVoterTTL is how long a dead sidecar still counts as a voter that abstains, so that a sidecar that is cut off
// from the others does not soon become a majority.
const deadVoterTTL = time.Minute

// Aliased reports whether runID, found at c's address, is the process of another server of t: the address was changed
// by mistake, or one server has two names.
func Aliased(t *topology.Topology, c *topology.Cache, runID string) bool {
	return runID != c.RunID && t.Twin(c.Name, runID) != ""
}

// ownVotes returns the sorted names of the servers that this sidecar votes against. Besides failing servers, these are
// a draining server that has restarted, which has nothing left to hand over, and a server whose address leads to
// another server's process.
//
// A sidecar that finds all of several servers failing does not vote. It is probably the one that is cut off; and if it
// is not, no server is left to take over.
func ownVotes(t *topology.Topology, statuses map[string]Status) []string {
	votes := []string{}
	healthy, ringServers := 0, 0
	for i := range t.Caches {
		c := &t.Caches[i]
		s, ok := statuses[c.Name]
		if !ok {
			continue
		}
		if s.HealthyFor > 0 {
			healthy++
		}
		if c.State == topology.Active || c.State == topology.Down {
			ringServers++
		}
		vote := s.against || s.gone(t, c) && (c.State == topology.Active || c.State == topology.Draining || c.Holds)
		if t.Format() == topology.Format1 && c.RunID != "" {
			// In format 1, a server that goes down loses its plain keys.
			vote = vote && s.gone(t, c) && (s.Kept == "" || c.State == topology.Draining && !t.HandsOverFrom(c.Name))
		}
		if vote {
			votes = append(votes, c.Name)
		}
	}
	if healthy == 0 && ringServers > 1 {
		return []string{}
	}
	slices.Sort(votes)
	return votes
}

// Tally is the count of all sidecars' votes against cache servers.
type Tally struct {
	live   []string // the live sidecars, sorted
	voters int      // the size of the electorate
	// Against lists, by server, the sidecars that vote against it.
	Against map[string][]string
}

// countVotes counts the votes of the live members. Members that died recently count as abstaining, and the electorate
// is at least minVoters.
func countVotes(members []membership.Member, now time.Time, minVoters int) Tally {
	tally := Tally{Against: map[string][]string{}}
	for i := range members {
		m := &members[i]
		switch {
		case m.State == membership.Dead && now.Sub(m.Since) < deadVoterTTL:
			tally.voters++
		case m.State == membership.Alive:
			tally.voters++
			tally.live = append(tally.live, m.Name)
			for _, server := range m.Votes {
				tally.Against[server] = append(tally.Against[server], m.Name)
			}
		}
	}
	slices.Sort(tally.live)
	tally.voters = max(tally.voters, minVoters)
	return tally
}

// Needed returns how many votes take a server down: more than half of the electorate.
func (tally *Tally) Needed() int { return tally.voters/2 + 1 }

// majority reports whether most sidecars vote against a server.
func (tally *Tally) majority(server string) bool { return len(tally.Against[server]) >= tally.Needed() }

// rank returns the position of self among the sidecars that can act for these servers: the live ones that vote against
// none of them. It returns -1 if self is not among them.
func (tally *Tally) rank(self string, servers ...string) int {
	rank := 0
	for _, name := range tally.live {
		votesAgainst := slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(tally.Against[s], name) })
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
func (tally *Tally) voterRank(self, server string) int {
	return slices.Index(slices.Sorted(slices.Values(tally.Against[server])), self)
}

// votedDown returns those of the servers that self votes against, and its voterRank for the first of them.
func (tally *Tally) votedDown(self string, servers []string) (names []string, rank int) {
	for _, name := range servers {
		if tally.voterRank(self, name) >= 0 {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil, -1
	}
	return names, tally.voterRank(self, names[0])
}

// withoutMajority returns those of the servers whose votes are no majority of the given number of sidecars.
func (tally *Tally) withoutMajority(servers []string, sidecars int) []string {
	var names []string
	for _, name := range servers {
		if 2*len(tally.Against[name]) <= sidecars {
			names = append(names, name)
		}
	}
	return names
}

// namesOf returns the names of the cache servers that match.
func namesOf(t *topology.Topology, match func(c *topology.Cache) bool) []string {
	var names []string
	for i := range t.Caches {
		if c := &t.Caches[i]; match(c) {
			names = append(names, c.Name)
		}
	}
	return names
}

// failing lists the servers in use that a majority votes against.
func failing(t *topology.Topology, tally *Tally) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		return (c.State == topology.Active || c.State == topology.Draining && c.RunID != "") && tally.majority(c.Name)
	})
}

// deadHolders lists the servers that are down and still hold their share, although they are dead and disposable.
func deadHolders(t *topology.Topology, tally *Tally, statuses map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		return c.Holds && c.GivenUp == "" && tally.majority(c.Name) && s.gone(t, c) && !s.Keeps(t, c)
	})
}

// returning lists the servers that are down and may join again.
func returning(t *topology.Topology, tally *Tally, statuses map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		return c.State == topology.Down && !c.Holds && !c.Leaving &&
			!tally.majority(c.Name) && s.HealthyFor >= healthyToReturn && !Aliased(t, c, s.RunID)
	})
}

// needNewGeneration lists the servers in use whose process is not the one that the topology names, whose data may have
// been replaced, or that went down holding their share and are healthy again.
func needNewGeneration(t *topology.Topology, tally *Tally, statuses map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		switch {
		case !s.Usable && s.HealthyFor == 0, Aliased(t, c, s.RunID), tally.majority(c.Name) && !s.retry:
			return false
		case s.RunID != c.RunID:
			return t.InUse(c)
		case c.Holds:
			return s.HealthyFor >= healthyToReturn
		}
		return s.ReplacedGen == c.Gen && c.Gen > 0
	})
}

// joinable lists the joining servers whose admission can be tried.
func joinable(t *topology.Topology, tally *Tally, statuses map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		return c.State == topology.Joining && (s.HealthyFor > 0 && !tally.majority(c.Name) || s.retry) &&
			!Aliased(t, c, s.RunID)
	})
}

// idle reports whether every server is active, healthy and the process that the topology names, and no change is in
// progress. Then nothing can become due by time alone.
func idle(t *topology.Topology, tally *Tally, statuses map[string]Status) bool {
	for i := range t.Caches {
		c := &t.Caches[i]
		s := statuses[c.Name]
		if c.State != topology.Active || s.HealthyFor == 0 || s.against || s.RunID != c.RunID ||
			s.ReplacedGen > 0 || len(tally.Against[c.Name]) > 0 {
			return false
		}
	}
	return !t.Changing()
}

// myTurn reports whether the sidecar of this rank should make a change that has been due for the given time. Rank 0
// acts at once, and each further rank one stagger later, in case those before it cannot.
func myTurn(rank int, dueFor, stagger time.Duration) bool {
	return rank >= 0 && dueFor >= time.Duration(rank)*stagger
}
