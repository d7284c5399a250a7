package peers

import (
	"cmp"
	"hash/maphash"
	"slices"
	"time"

	"ringside/membership"
)

// This file decides whether a sidecar that does not hear a shard is cut off from it. It is pure.

const (
	// maxWitnesses bounds the peers that one sidecar asks, since all sidecars ask while a shard is down.
	maxWitnesses = 5
	// witnessRevision is the first revision that answers TopicShards.
	witnessRevision = 2
)

// shardAges has durations by the shard's name, so no clocks are compared between machines.
type shardAges map[string]time.Duration

// A roster has a sidecar's peers by name, except those that have left in order.
type roster map[string]membership.Member

// updated returns the roster of the members. It keeps the dead peers of r, since a split can outlast gossip's memory.
func (r roster) updated(members []membership.Member) roster {
	next := roster{}
	for name, m := range r {
		if m.State == membership.Dead {
			next[name] = m
		}
	}
	for _, m := range members {
		if m.Self || m.State == membership.Left {
			delete(next, m.Name)
		} else {
			next[m.Name] = m
		}
	}
	return next
}

func canWitness(m membership.Member) bool {
	return m.State == membership.Alive && m.Meta.Revision >= witnessRevision
}

// witnesses returns a random sample of the peers. One seed gives one sample, so that the decision does not flap.
func (r roster) witnesses(seed maphash.Seed) []string {
	var names []string
	for name, m := range r {
		if canWitness(m) {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(maphash.String(seed, a), maphash.String(seed, b)) })
	return names[:min(len(names), maxWitnesses)]
}

// mostlyLost reports whether most peers are dead or silent. It estimates the silent ones from the witnesses.
func (r roster) mostlyLost(asked, silent int) bool {
	dead, sampled := 0, 0
	for _, m := range r {
		if m.State == membership.Dead {
			dead++
		} else if canWitness(m) {
			sampled++
		}
	}
	lost := dead + sampled*silent/max(asked, 1)
	return 2*lost > len(r)
}

// evidence is what the peers have said since a confirmation expired. The zero value is ready for use.
type evidence struct {
	roster        roster
	asked, silent int // witnesses of the last round
	// reachedBy has, by shard, a peer that has heard the shard since. The peer may have written to it, so that counts
	// until this sidecar hears the shard too.
	reachedBy map[string]string
}

// witnesses returns the peers to ask. There are none once a peer has reached each expired shard, since no answer would
// change the verdict. A shard that is only slow thus causes few questions, which would add to an overload.
func (e *evidence) witnesses(expired shardAges, seed maphash.Seed) []string {
	for shard := range expired {
		if e.reachedBy[shard] == "" {
			return e.roster.witnesses(seed)
		}
	}
	return nil
}

// note takes the answers of a round, by witness. expired says how long ago the confirmations had expired at its start.
func (e *evidence) note(expired shardAges, asked int, answers map[string]shardAges) {
	e.asked, e.silent = asked, asked-len(answers)
	reachedBy := map[string]string{}
	for shard, expiredFor := range expired {
		reachedBy[shard] = e.reachedBy[shard]
		for witness, ages := range answers {
			// A failing shard answers some sidecars a little longer than others, so an earlier answer shows nothing.
			if age, reached := ages[shard]; reached && age < expiredFor {
				reachedBy[shard] = witness
			}
		}
	}
	e.reachedBy = reachedBy
}

// whyCutOff returns "" if the shard seems down for all sidecars.
func (e *evidence) whyCutOff(shard string) string {
	switch {
	case e.reachedBy[shard] != "":
		return "sidecar " + e.reachedBy[shard] + " reaches the shard"
	case e.roster.mostlyLost(e.asked, e.silent):
		return "most other sidecars do not answer"
	}
	return ""
}
