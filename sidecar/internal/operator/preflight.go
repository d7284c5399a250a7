package operator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file looks at the servers before an operator's change is committed. What it finds there can change at once, but
// the mistakes that operators make do not.

const (
	// meetWithin bounds the look at a server that is to be added, beside the time to connect.
	probeTimeout = 3 * time.Second
	// tryWithin bounds the trial of the hand-overs that a change would begin.
	trialTimeout = 8 * time.Second
)

// checked is what the look at the servers adds to a change.
type checked struct {
	flush   bool // the added server has something that --flush is to delete
	warning string
}

func (c *Caches) check(ctx context.Context, want admin.Change, next change) (checked, error) {
	t := c.Topology.Current()
	to, err := next(t)
	if err != nil || to == t {
		return checked{}, err // nothing of it is to be asked
	}
	switch want.Verb {
	case admin.AddCache:
		return c.checkAdd(ctx, want, t, to)
	case admin.RemoveCache:
		if s := &t.Caches[t.CacheIndex(want.Name)]; want.LoseKeys && c.Prober.Statuses()[s.Name].Serves(s) && (s.Weight > 0 && t.InUse(s) || t.HandsOverFrom(s.Name)) {
			return checked{}, topology.Refusef("cache server %s answers, and --lose-keys is for one that is gone: drain it, or stop it first", s.Name)
		}
	case admin.DrainCache, admin.WeighCache:
		return checked{warning: weakening(to)}, c.try(ctx, to, nil)
	case admin.UpgradeCluster:
		return checked{}, c.noOldSidecars(ctx, t)
	}
	return checked{}, nil
}

func (c *Caches) try(ctx context.Context, next *topology.Topology, newcomer *handover.Newcomer) error {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout+2*c.Config.Limits.ConnectTimeout)
	defer cancel()
	if err := c.Handover.Try(ctx, next, newcomer); err != nil {
		return topology.Refusef("the keys could not be handed over, and nothing was changed: %v", err)
	}
	return nil
}

// weakening warns of a change that gives plain keys from servers that keep them to servers that do not.
func weakening(next *topology.Topology) string {
	var names []string
	for v, owner := range next.PlainTable() {
		h := next.HandoverOf(uint16(v))
		if h < 0 || int(owner) >= len(next.Caches) || slices.Contains(names, next.Caches[owner].Name) {
			continue
		}
		if from := &next.Caches[next.CacheIndex(next.Handovers[h].From)]; next.KeepsPlainKeys(from) && !next.KeepsPlainKeys(&next.Caches[owner]) {
			names = append(names, next.Caches[owner].Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("plain keys move from a server that keeps them to %s, where they are disposable: a failure there loses them. "+
		"To keep them: ringside cache set %s --plain-keys keep", strings.Join(names, ", "), names[0])
}

// checkAdd looks at a server that is to be added. added is t with it.
func (c *Caches) checkAdd(ctx context.Context, want admin.Change, t, added *topology.Topology) (checked, error) {
	within := probeTimeout + 4*c.Config.Limits.ConnectTimeout
	meeting, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	host, _, _ := net.SplitHostPort(want.Addr)
	if _, err := net.DefaultResolver.LookupHost(meeting, host); err != nil {
		return checked{}, &admin.BadChangeError{Reason: fmt.Sprintf("the host of %s is not known to this sidecar: %v", want.Addr, err)}
	}
	server := c.ServerConfig(topology.Cache{Name: want.Name, Addr: want.Addr})
	met, err := c.Servers.Meet(meeting, server.Addr, server.Username, server.Password, server.TLS)
	if err != nil {
		return checked{}, &topology.Refusal{Reason: unusable(want.Addr, err)}
	}
	// Whose it is comes before what it holds: --flush is no cure for a server that another cluster uses.
	regardless := want
	regardless.Flush = true
	if err := checkCandidate(t, c.Prober.Statuses(), regardless, met); err != nil {
		return checked{}, err
	}
	sight, err := c.Handover.Survey(ctx, server, within, within)
	if err != nil {
		return checked{}, &topology.Refusal{Reason: unusable(want.Addr, err)}
	}
	foreign, err := checkOwnership(t.Identity(), want, sight)
	if err == nil {
		err = checkCandidate(t, c.Prober.Statuses(), want, met)
	}
	if err != nil {
		return checked{}, err
	}
	if want.Adopt {
		return checked{warning: fmt.Sprintf("%s joins with weight 0, and clients cannot read its keys yet: run "+
			"`ringside cache adopt`, then `ringside cache weight %[1]s 1` or `ringside cache remove %[1]s`", want.Name)}, nil
	}
	result := checked{flush: foreign || met.Keys > 0}
	joined, err := topology.Join(added, map[string]topology.Process{want.Name: {RunID: met.RunID, Kept: handover.KeepReasonOf(sight.Facts)}})
	if err != nil {
		return result, nil // it joins after the change before it, and is tried then
	}
	result.warning = weakening(joined)
	return result, c.try(ctx, joined, &handover.Newcomer{ServerConfig: server, Emptied: result.flush})
}

// takable says what speaks against adding a server, of what it lacks and whose it is. foreign: it carries the marker
// of another cluster, and --flush takes it over.
func checkOwnership(cluster topology.Identity, want admin.Change, s handover.Sight) (foreign bool, err error) {
	if lacks := (cache.Fitness{Unfit: s.Unfit, NoRows: s.NoRows, NoHandover: s.NoHandover}).Lacks(); lacks != "" {
		return false, topology.Refusef("the server at %s cannot be a cache server: %s", want.Addr, lacks)
	}
	switch {
	case handover.Foreign(cluster, want.Name, s.Marker, s.Onlookers) == nil:
		return false, nil
	case handover.Foreign(cluster, want.Name, topology.Marker{}, s.Onlookers) != nil:
		return false, topology.Refusef("the server at %s is in use by the sidecars of another cluster: give each cluster servers of its own", want.Addr)
	case !want.Flush && !want.Adopt:
		return false, topology.Refusef("the server at %s belongs to another cluster: if that one is gone, add it with flush (--flush), "+
			"or with --adopt to keep its keys", want.Addr)
	}
	return true, nil
}

// noOldSidecars refuses an upgrade while sidecars live that know only format 1. Gossip names them; the cache servers
// also see those that gossip does not reach.
func (c *Caches) noOldSidecars(ctx context.Context, t *topology.Topology) error {
	var old, boots []string
	for _, m := range c.Members() {
		if m.State == membership.Alive && m.Meta.NewestFormat < topology.NewestFormat {
			old, boots = append(old, m.Name), append(boots, m.Meta.Boot)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, s := range t.Caches {
		onlookers, _ := c.Servers.Onlookers(ctx, s.Name) // a server that cannot be asked shows none
		for _, o := range onlookers {
			if o.OldOnly && !slices.ContainsFunc(boots, func(boot string) bool { return strings.HasPrefix(o.Process, boot) }) {
				old, boots = append(old, "one at "+o.Addr+" that gossip does not reach"), append(boots, o.Process)
			}
		}
	}
	if len(old) > 0 {
		return topology.Refusef("these sidecars know only cluster format 1: %s. Replace or stop them, then upgrade", strings.Join(old, ", "))
	}
	return nil
}

// unusable says why a server could not be met.
func unusable(addr string, err error) string {
	switch {
	case errors.Is(err, cache.ErrNotRedis):
		return addr + " does not speak the Redis protocol"
	case errors.Is(err, cache.ErrNoAnswer):
		return addr + " ends the connection without an answer: it does not speak the Redis protocol, or wants TLS where none is configured"
	case cache.IsNotAllowed(err):
		return fmt.Sprintf("the user that this sidecar is at %s may not do what it must: %v", addr, err)
	}
	return fmt.Sprintf("the server at %s cannot be used by this sidecar: %v", addr, err)
}

// admissible says what speaks against adding a server that was met.
func checkCandidate(t *topology.Topology, seen map[string]reconcile.Status, want admin.Change, met cache.Stranger) error {
	if met.Sidecar {
		return topology.Refusef("%s is a ringside sidecar: name the Redis server behind it", want.Addr)
	}
	for i := range t.Caches {
		c := &t.Caches[i]
		// The topology does not name the process of one that joins or is down.
		if c.RunID == met.RunID || c.RunID == "" && seen[c.Name].RunID == met.RunID {
			return topology.Refusef("the server at %s is %s, which is in the ring already (at %s)", want.Addr, c.Name, c.Addr)
		}
	}
	switch {
	case met.Mode != "" && met.Mode != "standalone":
		return topology.Refusef("the server at %s runs in %s mode: only a server that runs alone can be a cache server", want.Addr, met.Mode)
	case met.Role != "master":
		return topology.Refusef("the server at %s is a replica: add the server that takes writes", want.Addr)
	case met.Refuses != "":
		return topology.Refusef("the server at %s takes no writes (%s): only one that does can be a cache server", want.Addr, met.Refuses)
	case met.Keys > 0 && !want.Flush && !want.Adopt:
		return topology.Refusef("the server at %s holds %d keys, which joining would delete: if they are not needed, add it with flush (--flush); "+
			"--adopt keeps them", want.Addr, met.Keys)
	}
	return nil
}
