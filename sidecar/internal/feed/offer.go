package feed

import (
	"errors"
	"fmt"
	"time"

	"ringside/sidecar/topology"
)

// offer is what is known when a peer's topology comes, in a cluster without a catalog.
type offer struct {
	own, theirs *topology.Topology
	announced   Cluster
	// settled: a cache server of own answers, and has heard of no later topology.
	settled bool
	// patient: this sidecar has seeds, and has waited a while for a topology with one of its own servers.
	waited bool
}

var errNoCommonServer = errors.New("it has none of this sidecar's cache servers")

// refusal says why the peer's topology is another cluster's; nil: it may replace our own.
func (o offer) refusal() error {
	own, theirs, common := o.own.Identity(), o.theirs.Identity(), o.own.SharesServer(o.theirs)
	switch {
	case o.theirs.Undecided():
		return nil // and it supersedes nothing
	case o.own.Undecided() && (common || o.waited || len(o.own.Caches) == 0):
		return nil
	case o.own.Undecided():
		return errNoCommonServer
	case !own.SameCluster(theirs), theirs.Format > own.Format && theirs.ID != o.announced.ID && !common:
		return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, own)
	case theirs.Format == topology.Format1 && o.settled && !common:
		return errNoCommonServer // all that format 1 has to go by
	}
	return nil
}

// strangerAfter is how long an undecided sidecar waits for a topology that has one of its own cache servers.
const ForeignRingAfter = 5 * time.Second
