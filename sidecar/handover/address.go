package handover

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// This file has what a change of a server's address needs: a look at the new address before the change, and the fence
// of the former one after it.

// Lineage is how the data at a new address relates to that of a cache server.
type Lineage uint8

// The lineages.
const (
	// Unmarked: nothing shows that the data is the server's.
	Unmarked Lineage = iota
	// Earlier: it is the server's, but from before the present process was admitted.
	Earlier
	// Successor: it continues that of the present process, by replication or from its files.
	Successor
	// SameProcess: the address leads to the present process.
	SameProcess
)

// Prospect is what Vet has found at an address.
type Prospect struct {
	Lineage Lineage
	// NeedsClaim says that Admit would reject the process for the keys that it holds.
	NeedsClaim bool
}

// Vet looks at the process at addr as Admit would if that were the address of server s of t. It changes nothing.
// replID is the master_replid last seen at the present address, or "". A *RejectedError says that the process cannot be
// that server.
func (c *Carrier) Vet(
	ctx context.Context, t *topology.Topology, s *topology.Cache, addr, replID string,
) (Prospect, error) {
	cfg, err := c.deps.Servers.Config(s.Name)
	if err != nil {
		return Prospect{}, err
	}
	cfg.Addr, cfg.RunID = addr, ""
	client := c.deps.Servers.Open(cfg, c.cfg.StepTimeout)
	defer client.Close()
	conn := client.Conn()
	defer conn.Close()
	facts, err := cache.Examine(ctx, conn)
	switch twin := t.Twin(s.Name, facts.RunID); {
	case err != nil:
		return Prospect{}, err
	case twin != "":
		return Prospect{}, reject("it is %s, which is in the ring already", twin)
	case facts.Unfit != "":
		return Prospect{}, reject("%s", facts.Unfit)
	case facts.Replica:
		return Prospect{}, reject("it is a replica, and a cache server must be a primary")
	case facts.RunID == s.RunID:
		return Prospect{Lineage: SameProcess}, nil
	}
	was, err := readRecords(ctx, conn)
	if err != nil {
		return Prospect{}, err
	}
	met, err := c.inspect(ctx, conn, t, s, facts, was, NoOrder)
	if err != nil {
		return Prospect{}, err
	}
	replication, err := conn.Info(ctx, "replication").Result()
	if err != nil {
		return Prospect{}, err
	}
	// The ready record names the present process, and travels with the data. It can be evicted, but the replication
	// ids cannot: a promoted replica keeps that of its primary as its second.
	_, readied := was.readied()
	replID = cmp.Or(replID, s.ReplID)
	return met.prospect(readied != "" && readied == cmp.Or(s.RunID, s.GivenUp) ||
		replID != "" && (replID == facts.ReplID || replID == cache.InfoField(replication, "master_replid2")))
}

// prospect is the decision of Vet. continues says that the candidate's data comes from the present process.
func (c candidate) prospect(continues bool) (Prospect, error) {
	_, refusal := c.decide()
	p := Prospect{NeedsClaim: refusal != nil}
	switch {
	case c.owner >= foreign:
		return p, reject("it belongs to another cluster")
	case c.owner == otherName:
		return p, reject("it has the marker of cache server %s", c.marker.Server)
	case c.owner == ours && continues:
		p.Lineage = Successor
	case c.owner == ours:
		p.Lineage = Earlier
	}
	return p, nil
}

const (
	// fenceTimeout bounds each reply of a former primary. It may hang, and its successor must not wait long for it.
	fenceTimeout = 500 * time.Millisecond
	// fenceHistory is how many epochs back a former address is looked for.
	fenceHistory = 8
)

// formerAddr returns the address that the present process of s had before a recent change; "" if it had no other.
func (c *Carrier) formerAddr(t *topology.Topology, s *topology.Cache) string {
	for back := uint64(1); back <= fenceHistory && back < t.Epoch && c.deps.At != nil && s.RunID != ""; back++ {
		earlier := c.deps.At(t.Epoch - back)
		if earlier == nil {
			continue
		}
		moved := func(was topology.Cache) bool { return was.RunID == s.RunID && was.Addr != s.Addr }
		if i := slices.IndexFunc(earlier.Caches, moved); i >= 0 {
			return earlier.Caches[i].Addr
		}
	}
	return ""
}

// fenceFormer keeps sidecars with an earlier topology than t from the process that s has left behind at a former
// address, if that process can be reached. Otherwise:
//
//  1. Sentinel promotes a replica, and leaves the former primary writable for some seconds.
//  2. Sidecar A has the new topology, and acknowledges a write on the new primary.
//  3. Sidecar B does not have it yet. It misses that write, and acknowledges writes that the resync deletes.
func (c *Carrier) fenceFormer(ctx context.Context, t *topology.Topology, s *topology.Cache) {
	cfg, err := c.deps.Servers.Config(s.Name)
	if cfg.Addr, cfg.RunID = c.formerAddr(t, s), ""; err != nil || cfg.Addr == "" {
		return
	}
	client := c.deps.Servers.Open(cfg, fenceTimeout)
	defer client.Close()
	conn := client.Conn()
	defer conn.Close()
	if info := conn.Info(ctx, "server").Val(); cache.InfoField(info, "run_id") != s.RunID {
		return // it is gone or unreachable, and sidecars refuse any other process
	}
	// A replica refuses this. It gets the marker from its new primary, and refuses the application's writes too.
	raised := c.raise(ctx, conn, s.Name, t.Epoch)
	older, err := c.hindering(ctx, conn, s.Name, func(caller topology.Caller) bool { return caller.Epoch < t.Epoch })
	if err == nil {
		kills := conn.Pipeline()
		for _, one := range older {
			kills.ClientKillByFilter(ctx, "ID", strconv.FormatInt(one.id, 10))
		}
		_, err = kills.Exec(ctx)
	}
	log := c.log.With("server", s.Name, "addr", cfg.Addr, "connections", len(older))
	if err = cmp.Or(err, raised); err != nil {
		log = log.With("error", err)
	}
	log.Info("the former process of a cache server is fenced")
}
