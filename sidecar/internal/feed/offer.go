package feed

import (
	"errors"
	"fmt"
	"time"

	"ringside/sidecar/topology"
)

// ForeignRingAfter is how long an undecided sidecar waits for a topology that has one of its own cache servers. After
// that it accepts a topology without one.
const ForeignRingAfter = 5 * time.Second

// offer is the input for judging a peer's topology in a cluster without a catalog.
type offer struct {
	own, theirs *topology.Topology
	announced   Cluster
	// confirmed says that a cache server of own answers, and none has heard of a later topology.
	confirmed bool
	// waited says that this sidecar has seeds and has been running for ForeignRingAfter.
	waited bool
}

var errNoCommonServer = errors.New("it has none of this sidecar's cache servers")

// refusal returns an error if the peer's topology belongs to another cluster, and nil if it may replace own.
func (o offer) refusal() error {
	own, theirs, common := o.own.Identity(), o.theirs.Identity(), o.own.SharesServer(o.theirs)
	switch {
	case o.theirs.Undecided():
		return nil // harmless: it supersedes nothing
	case o.own.Undecided() && (common || o.waited || len(o.own.Caches) == 0):
		return nil
	case o.own.Undecided():
		return errNoCommonServer
	case !own.SameCluster(theirs), theirs.Format > own.Format && theirs.ID != o.announced.ID && !common:
		return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, own)
	case theirs.Format == topology.Format1 && o.confirmed && !common:
		return errNoCommonServer // format 1 has no cluster id to compare
	}
	return nil
}
