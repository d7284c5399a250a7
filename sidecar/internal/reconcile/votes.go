package reconcile

import (
	"slices"
	"time"

	"ringside/membership"
	"ringside/sidecar/topology"
)

// This file decides whether a cache server may stay in the ring. It is pure: prober.go asks the servers, lifecycle.go acts.
//
// Each sidecar votes for itself, by its own probes; a server goes down when most sidecars vote against it, so one sidecar's bad network
// moves no keys.

const (
	// wellFor is how long a server that was down must have been well before it returns.
	healthyToReturn = time.Second
	// missedFor is how long a sidecar that died counts as one that does not vote, so that nobody who is cut off is soon a majority.
	deadVoterTTL = time.Minute
)

// strayed reports whether the address of a server leads to another one's process: it was moved there by mistake, or has two names.
func Aliased(t *topology.Topology, c *topology.Cache, runID string) bool {
	return runID != c.RunID && t.Twin(c.Name, runID) != ""
}

// ownVotes are the names of the servers that this sidecar votes against, sorted. A draining server that was started anew has nothing to hand
// over any more and is as good as gone; one whose address leads to another one's process is gone. A sidecar that finds all of several servers failing does not vote: it is likely to be the one
// that is cut off, and if not, there is no server that could take over.
func ownVotes(t *topology.Topology, seen map[string]Status) []string {
	votes := []string{}
	well, needed := 0, 0
	for i := range t.Caches {
		c := &t.Caches[i]
		s, ok := seen[c.Name]
		if !ok {
			continue
		}
		if s.HealthyFor > 0 {
			well++
		}
		if c.State == topology.Active || c.State == topology.Down {
			needed++
		}
		vote := s.against || s.gone(t, c) && (c.State == topology.Active || c.State == topology.Draining || c.Holds)
		if t.Format() == topology.Format1 && c.RunID != "" {
			// There a server that goes down loses its plain keys.
			vote = vote && s.gone(t, c) && (s.Kept == "" || c.State == topology.Draining && !t.HandsOverFrom(c.Name))
		}
		if vote {
			votes = append(votes, c.Name)
		}
	}
	if well == 0 && needed > 1 {
		return []string{}
	}
	slices.Sort(votes)
	return votes
}

// ballot is what all sidecars together say of the cache servers.
type Tally struct {
	live    []string // sidecars that live, sorted
	voters  int      // those whose votes a majority is taken of
	Against map[string][]string
}

// countVotes counts the votes of those who live. Those who died lately count as not voting, and the electorate is no smaller than least.
func countVotes(members []membership.Member, now time.Time, least int) Tally {
	b := Tally{Against: map[string][]string{}}
	for i := range members {
		m := &members[i]
		switch {
		case m.State == membership.Dead && now.Sub(m.Since) < deadVoterTTL:
			b.voters++
		case m.State == membership.Alive:
			b.voters++
			b.live = append(b.live, m.Name)
			for _, server := range m.Votes {
				b.Against[server] = append(b.Against[server], m.Name)
			}
		}
	}
	slices.Sort(b.live)
	b.voters = max(b.voters, least)
	return b
}

// needed is how many votes put a server down: more than half.
func (b *Tally) Needed() int { return b.voters/2 + 1 }

// agreed reports whether most sidecars vote against a server.
func (b *Tally) majority(server string) bool { return len(b.Against[server]) >= b.Needed() }

// rank is this sidecar's place among those who could act for these servers: the live ones that do not vote against any of them. It is -1
// if it is not one of them.
func (b *Tally) rank(self string, servers ...string) int {
	rank := 0
	for _, name := range b.live {
		hindered := slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(b.Against[s], name) })
		switch {
		case name == self && hindered:
			return -1
		case name == self:
			return rank
		case !hindered:
			rank++
		}
	}
	return -1
}

// accuser is this sidecar's place among those who vote against a server: one of them takes it out of the ring. It is -1 if it does not. What
// the others vote is always a little old; that this sidecar cannot use the server itself is not.
func (b *Tally) voterRank(self, server string) int {
	return slices.Index(slices.Sorted(slices.Values(b.Against[server])), self)
}

// accused lists those of the servers against which this sidecar votes, and its place among those who vote against the first of them.
func (b *Tally) votedDown(self string, servers []string) (names []string, rank int) {
	for _, name := range servers {
		if b.voterRank(self, name) >= 0 {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil, -1
	}
	return names, b.voterRank(self, names[0])
}

// outvoted lists those of the servers for which the votes are no majority of so many sidecars.
func (b *Tally) withoutMajority(servers []string, sidecars int) []string {
	var names []string
	for _, name := range servers {
		if 2*len(b.Against[name]) <= sidecars {
			names = append(names, name)
		}
	}
	return names
}

// namesOf lists the cache servers that something holds for.
func namesOf(t *topology.Topology, holds func(c *topology.Cache) bool) []string {
	var names []string
	for i := range t.Caches {
		if c := &t.Caches[i]; holds(c) {
			names = append(names, c.Name)
		}
	}
	return names
}

// failing lists the servers in use that are agreed to be down.
func failing(t *topology.Topology, b *Tally) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		return (c.State == topology.Active || c.State == topology.Draining && c.RunID != "") && b.majority(c.Name)
	})
}

// lingering lists the servers that are down and hold their share, although they are dead and disposable.
func lingering(t *topology.Topology, b *Tally, seen map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := seen[c.Name]
		return c.Holds && c.GivenUp == "" && b.majority(c.Name) && s.gone(t, c) && !s.Keeps(t, c)
	})
}

// returning lists the servers that are down and may join anew.
func returning(t *topology.Topology, b *Tally, seen map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := seen[c.Name]
		return c.State == topology.Down && !c.Holds && !c.Leaving && !b.majority(c.Name) && s.HealthyFor >= healthyToReturn && !Aliased(t, c, s.RunID)
	})
}

// renewed lists the servers in use that need a new generation: another process is behind them than the one that the
// topology names, their data may have been replaced, or they were down with their share and are well again.
func renewed(t *topology.Topology, b *Tally, seen map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := seen[c.Name]
		switch {
		case !s.Usable && s.HealthyFor == 0, Aliased(t, c, s.RunID), b.majority(c.Name) && !s.retry:
			return false
		case s.RunID != c.RunID:
			return t.InUse(c)
		case c.Holds:
			return s.HealthyFor >= healthyToReturn
		}
		return s.ReplacedGen == c.Gen && c.Gen > 0
	})
}

// joinable lists the joining servers that can be made ready.
func joinable(t *topology.Topology, b *Tally, seen map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := seen[c.Name]
		return c.State == topology.Joining && (s.HealthyFor > 0 && !b.majority(c.Name) || s.retry) && !Aliased(t, c, s.RunID)
	})
}

// atRest reports whether every server is in use and well, as the topology names it, and nothing is being handed over: then nothing becomes due by the
// passing of time.
func idle(t *topology.Topology, b *Tally, seen map[string]Status) bool {
	for i := range t.Caches {
		c := &t.Caches[i]
		if s := seen[c.Name]; c.State != topology.Active || s.HealthyFor == 0 || s.against || s.RunID != c.RunID || s.ReplacedGen > 0 || len(b.Against[c.Name]) > 0 {
			return false
		}
	}
	return !t.Changing()
}

// turn decides who acts: the first in rank at once, the others one after the other, apart, in case that those before them cannot. pending
// is for how long there has been something to do.
func myTurn(rank int, pending, apart time.Duration) bool {
	return rank >= 0 && pending >= time.Duration(rank)*apart
}
