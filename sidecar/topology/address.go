package topology

// SentinelRecord says which Sentinels' primary a cache server is, and as of which failover. It is of format 3.
type SentinelRecord struct {
	Master string `json:"master"`          // the name in `sentinel monitor`
	Epoch  uint64 `json:"epoch,omitempty"` // the config-epoch in which the Sentinels named the server's address
}

// UnknownAddr stands for the address of a server until a Sentinel has named one. No connection can be made to it.
func UnknownAddr(server string) string { return "(no address of " + server + " is known)" }

// SetAddr gives a server another address. The server's process stays the one that t names, so no sidecar uses another
// process at that address before Readmit has given it a new generation. A record that is not zero replaces the
// server's, in the formats that can store it.
func SetAddr(t *Topology, name, addr string, record SentinelRecord) (*Topology, error) {
	i := t.CacheIndex(name)
	if i < 0 {
		return nil, unknownCache(name)
	}
	for _, other := range t.Caches {
		if other.Name != name && other.Addr == addr {
			return nil, refuse("cache server %s has the address %s already", other.Name, addr)
		}
	}
	return t.next(func(next *Content) {
		if next.Caches[i].Addr = addr; record.Master != "" && next.Format >= Format3 {
			next.Caches[i].Sentinel = record
		}
	})
}
