package topology

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// Without a catalog a topology can be lost with the sidecars that had it, if an older build has made it or the cache
// servers have evicted its copies. They still remember its epoch and its ring in their markers. This file makes the
// topology that follows such a one.

// overtakeGap is how far format 2 goes beyond the epoch of the markers. Not every change is marked, and a sidecar that
// comes back with the lost topology must find itself behind.
const overtakeGap = 1000

// RingDigest stands for the names, addresses and weights of the servers that plain keys are placed on when all are up.
// The name that Sentinels have for a server replaces its address, which a failover changes.
func RingDigest(caches []Cache) string { return ringDigest(caches, nil, false) }

// RingDigest stands for all that a first topology must have in common with t to find t's keys: the ring, a whole
// database 0, the databases that the configuration has listed and, if one of them holds a database, the servers of
// weight 0. Any other database is found by its keys.
func (t *Topology) RingDigest() string {
	holds := func(c Cache) bool { return c.Weight == 0 && t.content.isAssigned(c.Name) }
	return ringDigest(t.Caches, t.content.Databases, slices.ContainsFunc(t.Caches, holds))
}

// OtherRing reports whether a marker shows that plain keys were placed in a way that t does not cover.
func (t *Topology) OtherRing(m Marker) bool {
	covers := func(caches []Cache) bool {
		return m.Ring == ringDigest(caches, t.content.Databases, false) ||
			m.Ring == ringDigest(caches, t.content.Databases, true)
	}
	byAddress := slices.Clone(t.Caches) // the marker may be from before the Sentinels were recorded
	for i := range byAddress {
		byAddress[i].Sentinel = SentinelRecord{}
	}
	return m.Ring != "" && !covers(t.Caches) && !covers(byAddress)
}

func ringDigest(caches []Cache, databases []Database, weightless bool) string {
	var lines []string
	for _, d := range databases {
		lines = append(lines, poolLines(d.Pool)...)
		if server := cmp.Or(d.Server, d.Wanted); server != "" && (d.Number == 0 || d.Listed) {
			lines = append(lines, fmt.Sprintln("database", d.Number, "on", server))
		}
	}
	for _, c := range caches {
		if (c.Weight > 0 || weightless) && c.State != Draining && (c.State != Joining || c.Gen > 0) {
			lines = append(lines, fmt.Sprintln(c.Name, cmp.Or(c.Sentinel.Master, c.Addr), c.Weight))
		}
	}
	slices.Sort(lines)
	sum := fnv.New64a()
	_, _ = sum.Write([]byte(strings.Join(lines, ""))) // a hash does not fail
	return fmt.Sprintf("%016x", sum.Sum64())
}

// Latest returns that of a cluster's markers which has heard of the latest epoch; the zero Marker if there is none.
func Latest(markers []Marker, id string) (latest Marker) {
	for _, m := range markers {
		if m.Cluster == id && m.Epoch > latest.Epoch {
			latest = m
		}
	}
	return latest
}

// Overtake is Succeed for a lost topology of which only the epoch is known.
func Overtake(t *Topology, heard uint64) (*Topology, error) { return Succeed(t, Marker{Epoch: heard}) }

// Succeed makes of t the successor of a lost topology, which has left the given marker. All servers are searched for
// keys that are not theirs by t. If the ring was another one, keys may also be on servers that t does not have, and the
// ring stands still until an operator has seen to them.
func Succeed(t *Topology, lost Marker) (*Topology, error) { return SucceedWith(t, lost, nil) }

// SucceedWith is Succeed where the lost topology has moved whole databases. moved names the server that has the keys
// of each, by its number.
func SucceedWith(t *Topology, lost Marker, moved map[int]string) (*Topology, error) {
	other := t.OtherRing(lost)
	if lost.Epoch < t.Epoch || lost.Epoch == t.Epoch && !other || lost.Epoch >= beyond-overtakeGap {
		return t, nil
	}
	c := t.Content()
	if c.Epoch = lost.Epoch + 1; t.Format() > Format1 {
		c.Epoch = lost.Epoch + overtakeGap
		c.Unadopted, c.RingLost = c.Unadopted || other, c.RingLost || other
	}
	for n, server := range moved {
		c.assign(n, server)
	}
	for _, s := range c.Caches {
		if s.RunID != "" && s.State != Down {
			c.Handovers = append(c.Handovers, Handover{From: s.Name, RunID: s.RunID, Since: c.Epoch})
		}
	}
	return newBeside(c, t)
}

// RingLost reports whether t follows a lost topology with another ring, and no adoption has ended since.
func (t *Topology) RingLost() bool { return t.content.RingLost }
