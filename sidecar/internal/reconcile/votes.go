package reconcile

import (
	"slices"
	"time"

	"ringside/sidecar/topology"
)

// This file decides which state each cache server should be in. It is pure: the Prober supplies the statuses, and the
// CacheReconciler acts.
//
// Each sidecar votes by its own probes. A server goes down only when most sidecars vote against it, so one sidecar's
// bad network moves no keys.

// healthyToReturn is how long a server that is down must have been healthy before it returns, at the least.
const healthyToReturn = time.Second

// Aliased reports whether runID, found at c's address, is the process of another server of t: the address was changed
// by mistake, or one server has two names.
func Aliased(t *topology.Topology, c *topology.Cache, runID string) bool {
	return runID != c.RunID && t.Twin(c.Name, runID) != ""
}

// ownVotes returns the sorted names of the servers that this sidecar votes against. Besides failing servers, these are
// a draining server that has restarted, which has nothing left to hand over, and a server whose address leads to
// another server's process.
//
// A sidecar that finds all of several servers failing may be the one that is cut off. It votes only to take the copies
// of rows off them.
func ownVotes(t *topology.Topology, statuses map[string]Status) []string {
	votes := []string{}
	rowsOnly := allFail(t, statuses)
	for i := range t.Caches {
		c := &t.Caches[i]
		s, ok := statuses[c.Name]
		if !ok || rowsOnly && !s.blocksRows(t, c) {
			continue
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
	slices.Sort(votes)
	return votes
}

// allFail reports whether the ring has several servers, and this sidecar finds no server healthy.
func allFail(t *topology.Topology, statuses map[string]Status) bool {
	ringServers := 0
	for _, c := range t.Caches {
		s, probed := statuses[c.Name]
		if s.HealthyFor > 0 {
			return false
		}
		if probed && (c.State == topology.Active || c.State == topology.Down) {
			ringServers++
		}
	}
	return ringServers > 1
}

// blocksRows reports whether rows should do without c, even if no other server can cache them.
//
// A sidecar says so once for each failure, because no cache server may be left to count the sidecars. Otherwise:
//
//  1. Sidecar A reaches the catalog, but neither the servers nor its peers. As its own majority, it takes c down.
//  2. The peers find c healthy, and readmit it with no copies.
//  3. A takes c down again, and so on.
func (s Status) blocksRows(t *topology.Topology, c *topology.Cache) bool {
	if len(t.Shards) == 0 || t.Format() == topology.Format1 || c.RunID == "" {
		return false
	}
	overruled := s.tookDown && c.State == topology.Active
	return (s.lasting || s.gone(t, c)) && !overruled
}

// toBypass lists the confirmed servers that go down for rows only, beyond the half that topology.TakeOut allows. A
// disposable one stays while an older build runs, which would go on to give its plain keys up.
func toBypass(t *topology.Topology, tally *Tally, statuses map[string]Status, confirmed []string) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		return c.State == topology.Active && slices.Contains(confirmed, c.Name) && statuses[c.Name].blocksRows(t, c) &&
			(!tally.oldBuilds || t.KeepsPlainKeys(c))
	})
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

// withoutRevived removes the servers that were gone or failing when a pass began, and are not any more. Otherwise:
//
//  1. The reconciler confirms that a server is dead, and asks the other servers for their sidecars. That takes long.
//  2. The server answers again.
//  3. The reconciler gives it up, and it loses its plain keys.
func withoutRevived(t *topology.Topology, names []string, before, now map[string]Status) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		c := &t.Caches[t.CacheIndex(name)]
		recovered := before[name].against && now[name].HealthyFor > 0
		return (recovered || before[name].gone(t, c)) && !now[name].gone(t, c)
	})
}

// returning lists the servers that are down and may join again.
func returning(t *topology.Topology, tally *Tally, statuses map[string]Status) []string {
	return namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		return isReplaced(c) && !c.Leaving &&
			!tally.majority(c.Name) && s.HealthyFor >= probation(t, c, statuses) && !Aliased(t, c, s.RunID)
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
			failedOver := s.replicated && t.Format() == topology.Format1 && t.HandsOverFrom(c.Name)
			return t.InUse(c) || failedOver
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

// oneNameEach keeps one of the names that lead to the same process: the one in its marker, or else the first. Each
// admission writes its name into the marker, and a hand-over to a server with another name there never ends.
func oneNameEach(names []string, statuses map[string]Status) []string {
	chosen := map[string]string{} // by run_id
	for _, name := range names {
		s := statuses[name]
		if m, _ := topology.ParseMarker(s.marker); chosen[s.RunID] == "" || m.Server == name {
			chosen[s.RunID] = name
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		runID := statuses[name].RunID
		return runID != "" && chosen[runID] != name
	})
}

// newlyKept returns, by server, the reasons for mode auto to keep plain keys that t does not record yet.
func newlyKept(t *topology.Topology, statuses map[string]Status) map[string]topology.KeepReason {
	reasons := map[string]topology.KeepReason{}
	for _, c := range t.Caches {
		reason := statuses[c.Name].Kept
		if t.Format() > topology.Format1 && c.Kept == "" && c.RunID != "" && reason != "" && reason != KeptByConfiguration {
			reasons[c.Name] = reason
		}
	}
	return reasons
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
