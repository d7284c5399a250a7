package operator

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"ringside/internal/nearcache"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// This file judges which hot keys would gain by the near cache. It is pure.

const (
	// mostlyRead is the share of a key's uses that the near cache must be able to answer, since each write pays a lease.
	mostlyRead = 0.9
	// The leases that are proposed: the short one if it is enough. Both are within half of any view_ttl.
	shortLease = 5 * time.Millisecond
	longLease  = 20 * time.Millisecond
)

// nearJudge is what the verdict on a sidecar's hot keys depends on, besides their samples.
type nearJudge struct {
	records   []topology.Near
	keyspaces *keyspace.Set
	loops     int // each has copies and leases of its own
}

// verdict says whether a key is near or would gain, and then by which command.
func (j nearJudge) verdict(h heat.Hot, uses proxy.Uses) (_ admin.NearVerdict, command string) {
	var key keyspace.Key
	isRow, err := j.keyspaces.Match(ring.NewHasher(), []byte(h.Key), &key)
	if err != nil {
		return "", ""
	}
	// The key itself is the prefix that slows the fewest writes of keys about which the samples say nothing.
	keys, answered := nearcache.Keys{Prefix: h.Key}, uses.Gets
	if isRow {
		keys, answered = nearcache.Keys{Keyspace: key.Keyspace.Name}, uses.Reads
	}
	if slices.ContainsFunc(j.records, func(r topology.Near) bool {
		return r.Lease > 0 && r.Keyspace == keys.Keyspace && strings.HasPrefix(keys.Prefix, r.Prefix)
	}) {
		return admin.KeyIsNear, ""
	}
	if answered < mostlyRead*h.AtLeast || !isRow && !j.canBeNamed(h.Key) {
		return "", ""
	}
	for _, lease := range []time.Duration{shortLease, longLease} {
		// Otherwise the lease has run out at each read, which then goes to the cache server all the same.
		if answered*lease.Seconds() > float64(j.loops) {
			return admin.KeyWouldGain, nearCommand(keys, lease)
		}
	}
	return "", ""
}

// canBeNamed reports whether an operator can type a name, and `near set` takes it for a prefix.
func (j nearJudge) canBeNamed(name string) bool {
	keys, err := nearKeysOf(admin.NearChange{Name: name, Lease: shortLease}, nil, j.keyspaces, 2*shortLease)
	return err == nil && keys[0].Prefix == name && !strings.ContainsFunc(name, unicode.IsControl)
}
