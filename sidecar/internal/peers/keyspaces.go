package peers

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/membership"
	"ringside/shard/keyspace"
)

// keyspacesDigest identifies what decides which row a key names, and where that row lives. Sidecars that disagree on it
// read or write different things under one key. It leaves out the order of the file; the TTLs, which may differ
// harmlessly; and whether a table is sharded, which is the topology's to say.
func keyspacesDigest(keyspaces []*keyspace.Keyspace) string {
	lines := make([]string, len(keyspaces))
	for i, k := range keyspaces {
		lines[i] = fmt.Sprintf("%q %q %q %q %q\n", k.Name, k.Pattern, k.Table, k.Value, k.ShardBy)
	}
	slices.Sort(lines)
	sum := sha256.Sum256([]byte(strings.Join(lines, "")))
	return hex.EncodeToString(sum[:8])
}

// SetKeyspaces tells the other sidecars which keyspaces this one serves after a reload.
func (p *Peers) SetKeyspaces(keyspaces []*keyspace.Keyspace) {
	p.SetKeyspacesDigest(keyspacesDigest(keyspaces))
}

// KeyspacesDiffer returns the names of the live sidecars whose keyspaces differ from this one's, sorted.
func (p *Peers) KeyspacesDiffer() []string { return differing(p.Members()) }

// differing leaves out sidecars of a build that sends no digest: their keyspaces are unknown, not different.
func differing(members []membership.Member) []string {
	own := members[slices.IndexFunc(members, func(m membership.Member) bool { return m.Self })].Meta.Keyspaces
	var names []string
	for _, m := range members {
		if m.State == membership.Alive && m.Meta.Keyspaces != "" && m.Meta.Keyspaces != own {
			names = append(names, m.Name)
		}
	}
	return names
}

func (p *Peers) keyspacesGauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "ringside_gossip_keyspaces_differ", Help: "Live sidecars whose keyspaces differ from this one's.",
	}, func() float64 { return float64(len(p.KeyspacesDiffer())) })
}
