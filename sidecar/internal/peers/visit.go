package peers

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"ringside/membership"
	"ringside/sidecar/config"
)

const (
	// visitTimeout bounds the wait for a topology, and vouchTimeout that for the addresses, which a release never
	// sends.
	visitTimeout = 3 * time.Second
	vouchTimeout = 500 * time.Millisecond
	// vouchers is how many sidecars are asked for their addresses.
	vouchers = 3
	// visitorPrefix begins a visitor's name. It sorts after the names of hosts and pods, so no sidecar's rank changes.
	visitorPrefix = "~starting-"
)

// ErrNoPeer says that a visit has brought no topology.
var ErrNoPeer = errors.New("no running sidecar has answered at gossip.join")

// Visit is a short membership in the gossip of a cluster, by which a sidecar gets a topology before it runs Peers. A
// sidecar that simply joined and then waited, perhaps that of a copy, would hold up every step that needs all members,
// count as a voter, and could take a member's name.
type Visit struct {
	// Clusters are the ids of the clusters whose sidecars are heard.
	Clusters []string
	// NeedsAddresses reports whether the peers must be asked TopicAddresses, given their encoded topology.
	NeedsAddresses func(encoded []byte) bool
}

// Run joins at the gossip address of cfg, which must be free, and has left when it returns. It returns a peer's encoded
// topology, and the answers to TopicAddresses.
func (v Visit) Run(ctx context.Context, cfg *config.Config) (encoded []byte, addresses []string, err error) {
	c, err := gossipConfig(cfg, "", "")
	if err != nil {
		return nil, nil, err
	}
	c.Name, c.RequestAfter = visitorPrefix+rand.Text()[:8], 0
	c.Meta.SQL, c.Meta.Keyspaces = false, ""
	received := make(chan []byte, 1)
	gossip := membership.New(c, membership.Callbacks{
		Admit: v.admit,
		OnTopology: func(_ string, body []byte) {
			select {
			case received <- body:
			default:
			}
		},
	}, nil, slog.New(slog.DiscardHandler))

	visiting, leave := context.WithCancel(ctx)
	ended := make(chan struct{})
	var failure error
	go func() {
		defer close(ended)
		failure = gossip.Run(visiting)
	}()
	timeout := time.NewTimer(visitTimeout)
	defer timeout.Stop()
	select {
	case encoded = <-received:
		if v.NeedsAddresses(encoded) {
			addresses = askAddresses(ctx, gossip)
		}
	case <-timeout.C:
	case <-ended:
	}
	leave()
	<-ended
	if encoded == nil && failure == nil {
		failure = ErrNoPeer
	}
	return encoded, addresses, failure
}

func (v Visit) admit(peer membership.Meta) error {
	if !slices.Contains(v.Clusters, peer.Cluster) {
		return fmt.Errorf("it is of cluster %q", peer.Cluster)
	}
	return nil
}

func askAddresses(ctx context.Context, gossip *membership.Gossip) (addresses []string) {
	ctx, cancel := context.WithTimeout(ctx, vouchTimeout)
	defer cancel()
	var asked []string
	for _, m := range gossip.Members() {
		if m.State == membership.Alive && !m.Self && len(asked) < vouchers {
			asked = append(asked, m.Name)
		}
	}
	for _, reply := range gossip.Query(ctx, asked, byte(TopicAddresses), []byte("{}")) {
		var some []string
		if json.Unmarshal(reply, &some) == nil {
			addresses = append(addresses, some...)
		}
	}
	return addresses
}

// IsLive reports whether another sidecar of that name is alive.
func (p *Peers) IsLive(name string) bool {
	return slices.ContainsFunc(p.Members(), func(m membership.Member) bool {
		return m.Name == name && m.State == membership.Alive && !m.Self
	})
}
