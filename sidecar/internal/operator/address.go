package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file has the checks of `cache set --addr`, and finds the address for a `cache add` that gives none.

// listedAddr returns the address that this sidecar's file, or the Sentinels that it names, have for a server.
func (c *Caches) listedAddr(ctx context.Context, name string) (string, error) {
	cfg := c.Loaded()
	i := slices.IndexFunc(cfg.Caches, func(listed config.Cache) bool { return listed.Name == name })
	if i < 0 {
		return "", badChange("addr is missing: give it, or list the server under caches in every file and send SIGHUP")
	}
	found, err := deployment.Locate(ctx, cfg, cfg.Caches[i], c.ServerConfig(topology.Cache{Name: name}).TLS)
	if err != nil {
		return "", topology.Refusef("cache server %s: %v", name, err)
	}
	return found.Addr, nil
}

// checkAddr probes the present and the new address of a server.
func (c *Caches) checkAddr(ctx context.Context, want admin.Change, t *topology.Topology) (preflight, error) {
	s := &t.Caches[t.CacheIndex(want.Name)]
	if s.Addr == want.Addr {
		return preflight{}, nil
	}
	candidate, err := c.meet(ctx, want)
	if err != nil {
		return preflight{}, err
	}
	if candidate.Sidecar {
		return preflight{}, errIsSidecar(want.Addr)
	}
	status := c.Prober.Statuses()[s.Name]
	change := addrChange{server: s, addr: want.Addr, keep: status.Keeps(t, s), loseKeys: want.LoseKeys}
	change.keep = change.keep || len(t.DatabasesOn(s.Name)) > 0
	vetCtx, cancel := context.WithTimeout(ctx, c.probeTimeout())
	defer cancel()
	change.found, err = c.Handover.Vet(vetCtx, t, s, want.Addr, status.ReplID)
	if _, rejected := errors.AsType[*handover.RejectedError](err); rejected {
		return preflight{}, topology.Refusef("the server at %s cannot be %s: %v", want.Addr, s.Name, err)
	} else if err != nil {
		return preflight{}, &topology.Refusal{Reason: probeFailure(want.Addr, err)}
	}
	change.serving = c.isServing(ctx, s)
	warning, err := change.check()
	return preflight{warning: warning}, err
}

// isServing reports whether a server's process is a live primary. It asks anew, since an operator may have stopped the
// process after the last probe.
func (c *Caches) isServing(ctx context.Context, s *topology.Cache) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	w := c.Servers.Watch(s.Name)
	defer w.Close()
	health, err := w.Look(ctx)
	return cache.Answered(err) || err == nil && health.RunID == s.RunID && health.Refuses != "READONLY"
}

// addrChange is all that decides on an operator's change of a server's address.
type addrChange struct {
	server   *topology.Cache
	addr     string
	found    handover.Prospect // at addr
	serving  bool              // the server is a live primary at its present address
	keep     bool              // it has plain keys that must be kept
	loseKeys bool
}

// check refuses a change that would lose plain keys without the operator's consent.
func (a addrChange) check() (warning string, err error) {
	name, lineage := a.server.Name, a.found.Lineage
	claim := "`ringside cache claim " + name + "`"
	switch {
	case lineage == handover.SameProcess:
	case a.loseKeys && a.found.NeedsClaim:
		return fmt.Sprintf("%s is not used until you run %s", name, claim), nil
	case a.loseKeys:
	case a.found.NeedsClaim:
		return "", topology.Refusef("the server at %s holds keys, and nothing shows that they are the present ones of %s: "+
			"if it is the right server, repeat this with --lose-keys, then run %s", a.addr, name, claim)
	case a.serving && lineage == handover.Successor:
		return "", topology.Refusef("%s is still a primary at %s, and its latest writes would be lost: stop it or make it "+
			"a replica, as Redis's FAILOVER does, or give them up with --lose-keys", name, a.server.Addr)
	case a.serving:
		return "", topology.Refusef("%s is still a primary at %s, and its keys would be lost: to move them, add %s under a "+
			"new name and drain %[1]s; or give them up with --lose-keys", name, a.server.Addr, a.addr)
	case !a.keep || a.server.Gen == 0, lineage == handover.Successor:
	case lineage == handover.Earlier:
		return "", topology.Refusef("the server at %s has an earlier state of %s, so later writes would be lost: name a "+
			"promoted replica, or give them up with --lose-keys", a.addr, name)
	default:
		return "", topology.Refusef("the server at %s has none of the keys of %s, so they would be lost: name a promoted "+
			"replica, or give them up with --lose-keys", a.addr, name)
	}
	return "", nil
}
