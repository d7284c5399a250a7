package handover

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// This file decides what becomes of a process that is met at a cache server's address. It is pure; prepare.go acts.

// RejectedError says that a server answers and may not be used. Nothing on it was changed. The text has the cure.
type RejectedError struct{ Reason string }

func (e *RejectedError) Error() string { return e.Reason }

// IsLasting reports whether an error of Admit stays until an operator does something: the server was rejected, or has
// refused a command.
func IsLasting(err error) bool {
	_, rejected := errors.AsType[*RejectedError](err)
	return rejected || cache.IsMissing(err) || writeRefusal(err) != nil
}

// writeRefusal returns a *RejectedError if err says that a primary refuses all writes, and nil otherwise.
func writeRefusal(err error) error {
	const needed = "it refuses writes (%s), and ringside has to mark it: %s"
	switch {
	case redis.HasErrorPrefix(err, "NOREPLICAS"):
		return reject(needed, "NOREPLICAS", "give it a replica, or lower its min-replicas-to-write")
	case redis.HasErrorPrefix(err, "MISCONF"):
		return reject(needed, "MISCONF", "make room on its disk or correct its dir, and run BGSAVE there")
	}
	return nil
}

// Order is what an operator says of a server that the cluster cannot tell for its own.
type Order uint8

// The orders.
const (
	NoOrder    Order = iota
	OrderFlush       // empty it
	OrderClaim       // use it as it is
)

// ownership is what a server's marker shows.
type ownership uint8

const (
	unmarked    ownership = iota
	ours                  // this cluster's, under this name
	otherName             // this cluster's, under another name
	foreign               // another cluster's
	foreignLive           // another cluster's, whose sidecars use it now
)

// ownershipOf reads a server's marker. Sidecars that look after the server count too, since format 1 may have written
// no marker.
func ownershipOf(cluster topology.Identity, name string, m topology.Marker, onlookers []cache.Onlooker) ownership {
	switch {
	case m.Of(cluster) && m.Server != "" && m.Server != name:
		return otherName
	case m.Of(cluster):
		return ours
	case slices.ContainsFunc(onlookers, func(o cache.Onlooker) bool { return usesForAnother(cluster, o) }):
		return foreignLive
	case m.Epoch > 0 || m.Cluster != "":
		return foreign
	}
	return unmarked
}

func usesForAnother(cluster topology.Identity, o cache.Onlooker) bool {
	if o.Cluster == cache.NoID {
		return o.Uses && cluster.Format != topology.Format1 && cluster.Upgraded == 0
	}
	return o.Uses && o.Cluster != "" && o.Cluster != cluster.ID
}

// Foreign says why a server is another cluster's; nil: nothing shows that it is.
func Foreign(cluster topology.Identity, name string, m topology.Marker, onlookers []cache.Onlooker) error {
	return foreignError(ownershipOf(cluster, name, m, onlookers), name, m)
}

func foreignError(o ownership, name string, m topology.Marker) error {
	other := "another cluster"
	if m.Cluster != "" {
		other += " (" + m.Cluster + ")"
	}
	switch o {
	case foreignLive:
		return reject("it belongs to %s, whose sidecars use it: give each cluster servers of its own", other)
	case foreign:
		return reject("it belongs to %s: name another server or, if that cluster is gone, run `ringside cache claim %s`", other, name)
	}
	return nil
}

func reject(format string, args ...any) error {
	return &RejectedError{Reason: fmt.Sprintf(format, args...)}
}

// candidate is all that is known of a process that the topology does not name.
type candidate struct {
	name   string
	marker topology.Marker
	owner  ownership
	keys   int64 // of applications, in database 0
	whole  int64 // keys in the other databases that the topology places on the server
	order  Order

	first      bool // the cluster has never used a process under this name
	joining    bool
	shareless  bool // its weight is 0
	superseded bool // others have served its share
	keep       bool // its mode
	known      bool // the cluster has used this very process
	replaced   bool // and has used another one under this name since
}

// wasReplaced reports whether the cluster has used the process runID as server s, and another one since. A process that
// was made ready in the same epoch as the present one was never used, since only one change of an epoch is committed:
//
//  1. Sidecar A makes process P ready in epoch 5.
//  2. The server restarts as process Q, with P's data. Sidecar B makes Q ready in epoch 5.
//  3. A commits epoch 6, which names P. B's commit is refused, and Q is to be admitted in epoch 6.
func wasReplaced(s *topology.Cache, runID string, r records) bool {
	readyAt, readyRun := r.readied()
	return runID == readyRun && s.RunID != "" && s.RunID != runID && readyAt+1 < cmp.Or(s.Taken, s.Gen)
}

// action is what is done to a candidate before it is used.
type action uint8

const (
	useAsItIs action = iota
	useEmptied
)

// needsCount reports whether decide looks at the number of keys; counting may take long.
func (c candidate) needsCount() bool {
	return c.owner != ours || c.first || c.superseded || c.replaced || !c.keep || c.order != NoOrder
}

// servesUnwritten reports whether a candidate that decide accepts may be used although its records cannot be written:
// its marker already proves that its keys are this server's, and nothing on it has to be deleted.
func (c candidate) servesUnwritten() bool {
	return c.owner == ours && c.keep && !c.joining && !c.superseded && c.order == NoOrder
}

// decide says what is done to a candidate. The error is a *RejectedError.
func (c candidate) decide() (action, error) {
	anew := fmt.Sprintf("`ringside cache remove %s` and add it with --flush (--adopt keeps them)", c.name)
	claim := fmt.Sprintf("if it is the right server, run `ringside cache claim %s`", c.name)
	proven := c.owner == ours || c.owner == unmarked && c.known
	switch {
	case c.owner == foreignLive, c.owner == foreign && c.order == NoOrder:
		return 0, foreignError(c.owner, c.name, c.marker)
	case c.whole > 0 && c.order == NoOrder && !c.first && (!proven || c.replaced):
		return 0, reject("it holds %d keys in whole databases, and nothing shows that they are the cluster's present "+
			"ones: fix its address or, %s", c.whole, claim)
	case c.order == OrderFlush:
		return useEmptied, nil
	case c.order == OrderClaim && (!c.joining && !c.superseded || c.keys == 0):
		return useAsItIs, nil
	case c.first && c.joining && c.shareless && (c.order == OrderClaim || c.owner == ours && c.marker.Found):
		return useAsItIs, nil // its keys wait for adoption
	case proven && !c.keep && !c.first && !c.replaced && c.order == NoOrder && (c.superseded || !c.known):
		return useEmptied, nil
	case c.keys == 0:
		return useAsItIs, nil
	case c.first && c.joining:
		return 0, reject("it holds %d keys, and a server joins empty: if they are not needed, %s", c.keys, anew)
	case c.superseded && proven:
		return 0, reject("other servers have served its share, so its %d keys are outdated, and it is not emptied: "+
			"run `ringside cache set %s --plain-keys disposable`, or %s", c.keys, c.name, anew)
	case c.superseded, !proven && (c.joining || !c.keep && !c.first): // a disposable one is about to be superseded
		return 0, reject("it holds %d keys that are not this cluster's: fix its address or, if they are not needed, %s", c.keys, anew)
	case c.owner == otherName:
		return 0, reject("it holds the %d keys of cache server %s: fix its address or, %s", c.keys, c.marker.Server, claim)
	case c.replaced:
		return 0, reject("its address leads back to a server that was replaced, with %d old keys: fix the address or, %s", c.keys, claim)
	case !proven && !c.first:
		return 0, reject("it holds %d keys and no marker of this cluster: fix its address or, %s", c.keys, claim)
	}
	return useAsItIs, nil
}

// KeepReasonOf says why mode Auto keeps the plain keys of a server with these facts; empty: it does not.
func KeepReasonOf(f cache.Facts) topology.KeepReason {
	switch {
	case f.AOF:
		return topology.HasAOF
	case f.Replicated:
		return topology.HasReplicas
	case f.NoHandover != "":
		return topology.NoHandover // its share could never come back from servers that are set up like it
	}
	return ""
}
