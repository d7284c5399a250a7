package systemtest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/rig"
)

// servingLanes leaves out the faults that cut one sidecar off while the others write. For those,
// docs/design/consistency.md allows a stale read with when_shard_unreachable: serve.
func servingLanes(all []lane) []lane {
	return slices.DeleteFunc(slices.Clone(all), func(l lane) bool { return l.name == "shard path" || l.name == "gossip" })
}

// serveThroughOutage kills a shard under the clients, and requires each sidecar to serve one of its rows after the
// view's confirmation has expired. A schedule alone may have no outage that is long enough.
func (p *proof) serveThroughOutage() {
	t, key := p.t, fmt.Sprint("user:", rows) // no client writes it
	at := lookup(t, p.c.First(), key)
	var row string
	for _, server := range p.c.Caches {
		if server.Name == at.Cache {
			direct := rig.DialRedis(t, server.Addr(), 0).Client
			rig.Await(t, key+" is cached", func() bool {
				row = p.c.First().Try("GET", key)
				names := direct.Keys(t.Context(), "rs:*:"+key).Val()
				return len(names) == 1 && strings.HasSuffix(direct.Get(t.Context(), names[0]).Val(), row)
			})
		}
	}
	shard := p.c.shard(t, at.Shard)
	rig.Must(t, shard.Kill())
	time.Sleep(2 * time.Second) // twice the default view_ttl
	for _, s := range p.c.Sidecars {
		s.AwaitReply(row, "GET", key)
	}
	rig.Must(t, shard.Restart(t.Context()))
	p.c.awaitSettled(t)
}
