package proxy

// Until `ringside cache adopt` has run, a key may lie on a server that does not own it. If DEL went only to the owner,
// the adoption would bring the key back. So it goes to every server, and only the owner's part counts in the reply.

// mayHaveStrays reports whether keys wait for their adoption on servers where no client looks for them.
func (r *routes) mayHaveStrays() bool {
	return r.topology != nil && r.topology.Unadopted() && r.keys.Pool() == nil
}

// addStrays adds a group for each server with the keys that the present groups give to others. The error is that of a
// server that cannot be asked. The other groups are complete then, since a deletion is best done wherever it can be.
func (g *groups) addStrays(r *routes, proto int) (err error) {
	owners := g.each
	for i := range r.topology.Caches {
		server, u := &r.topology.Caches[i], r.upstreams[i][proto-2]
		var names [][]byte
		for _, owned := range owners {
			if owned.upstream != u {
				names = append(names, owned.names...)
			}
		}
		if len(names) == 0 || !r.topology.InUse(server) {
			continue
		}
		if unusable := u.room(); unusable != nil {
			err = unusable
			continue
		}
		if !u.ready {
			g.shut = u
		}
		g.each = append(g.each, group{upstream: u, names: names})
	}
	return err
}
