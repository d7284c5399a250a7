package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/keyplace"
	"ringside/internal/twempool"
	"ringside/internal/wait"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file has the adoption of keys that a pool of twemproxy places. Unlike strays, those are in use, so they move by
// hand-overs.

const (
	// poolPollInterval is how often an Adopter looks at the hand-overs that it has begun.
	poolPollInterval = 50 * time.Millisecond
	// Misplaced keys suggest a wrong pool, rather than twemproxy's leftovers, from one in leftoverShare of a server's
	// keys on. They also do from mostLeftovers on, since only a part of a large server is counted.
	leftoverShare, mostLeftovers = 20, 25_000
)

// The cures for a cluster that has begun with a wrong pool.
const (
	beginAnew   = "stop all sidecars, run `ringside uninstall -c FILE`, which keeps the keys, and start them again"
	correctPool = "that key is wrong: correct it, " + beginAnew
)

var errPoolRemains = errors.New("the hand-overs were cancelled, and ringside serves each key where it is: " +
	"run the command again to go on")

// checkAdoption names the other clients of the cache servers. Where a pool places the keys, it refuses while such a
// client uses them, and tries the hand-overs.
func (c *Caches) checkAdoption(ctx context.Context, t *topology.Topology) (preflight, error) {
	others, err := c.otherClients(ctx, t)
	switch {
	case keyplace.PoolOf(t) == nil: // a server that does not list its clients can still be adopted from
		return preflight{warning: otherClientsWarning(others)}, nil
	case err != nil:
		return preflight{}, topology.Refusef("it is not known whether twemproxy still uses the cache servers: %v", err)
	}
	if users := each.Filter(others, otherClient.usesKeys); len(users) > 0 {
		return preflight{}, topology.Refusef("other clients use keys on the cache servers, and would not find them "+
			"after the move: %s. Stop every twemproxy, and whatever else connects to them, then run the command again",
			describeClients(users))
	}
	next, err := topology.EndAdoption(t, nil)
	if err != nil {
		return preflight{}, err
	}
	return preflight{warning: otherClientsWarning(others)}, c.tryHandovers(ctx, next, nil)
}

// leavePool hands the keys of the pool over to the ring, and returns when they are there. found is the result of the
// search for leftovers.
func (a *Adopter) leavePool(ctx context.Context, found handover.Adoption) (handover.Adoption, error) {
	if len(found.Left) > 0 {
		return found, leftoversError(found.Left)
	}
	if err := a.end(ctx, nil); err != nil {
		return found, err
	}
	carried := map[handoverID]int64{} // a hand-over's progress goes when the topology drops it
	for {
		for _, p := range a.handovers() {
			if p.Stopped {
				return found, fmt.Errorf("the hand-over from %s is stopped, and goes on when this is fixed: %w", p.From, p.Err)
			}
			id := handoverID{p.From, p.Since}
			found.Carried += p.Carried - carried[id]
			carried[id] = p.Carried
		}
		a.setProgress(found, false, nil)
		t := a.topology.Current()
		switch pool := keyplace.PoolOf(t); {
		case pool == nil && !t.Changing():
			return found, nil
		case pool != nil && !pool.Moving():
			return found, errPoolRemains
		}
		if err := wait.Sleep(ctx, poolPollInterval); err != nil {
			return found, err
		}
	}
}

func leftoversError(left map[string]topology.Strays) error {
	places := each.Map(slices.Sorted(maps.Keys(left)), func(server string) string {
		return fmt.Sprintf("%d on %s (%s)", left[server].Count, server, left[server].Names)
	})
	return fmt.Errorf("some keys lie elsewhere than the key twemproxy says: %s. If twemproxy finds them, %s. If it does "+
		"not, they are old values, which could be read after the move: `ringside cache adopt --flush` deletes them, and "+
		"moves the others", strings.Join(places, "; "), correctPool)
}

// poolSummary says how far the keys of a pool have moved; "" if they are not moving.
func poolSummary(t *topology.Topology) string {
	pool := keyplace.PoolOf(t)
	if !pool.Moving() {
		return ""
	}
	moved := slices.Min(each.Map(pool.Members, func(m twempool.Member) int { return m.Moved }))
	return fmt.Sprintf("part %d of %d", moved+1, twempool.Parts)
}

// poolFindings reports a topology in which a pool of twemproxy places the keys. listed is the file's pool, or nil.
func poolFindings(t *topology.Topology, listed *twempool.Pool, conditions map[string]reconcile.Condition) findings {
	var f findings
	pool := keyplace.PoolOf(t)
	switch {
	case pool == nil || pool.Moving():
		return f
	case !pool.Intact():
		f.warn(admin.Problem{
			Kind: admin.RingUnadopted, What: "an adoption was cancelled, so the ring cannot change",
			Detail: "twemproxy no longer finds all keys", Cure: "run `ringside cache adopt`",
		})
		return f
	case listed != nil && !pool.PlacesLike(listed):
		f.add(admin.Problem{
			Kind: admin.RingUnadopted, What: "the key twemproxy of the file is not the one that the cluster began with",
			Detail: "the cluster's counts", Cure: "if the file is right, " + beginAnew,
		})
	default:
		f.warn(admin.Problem{
			Kind: admin.RingUnadopted, What: "the keys are placed as twemproxy places them, so the ring cannot change",
			Cure: "when no twemproxy is left, run `ringside cache adopt`",
		})
	}
	for _, c := range t.Caches {
		misplaced := cacheProblem(admin.CacheStrays, c.Name,
			fmt.Sprintf("holds %d keys that the key twemproxy places elsewhere", c.Strays.Count),
			"clients of ringside cannot read "+c.Strays.Names,
			"if twemproxy finds them, "+correctPool+". If not, `ringside cache adopt --flush` deletes them at the end")
		switch {
		case c.Strays.Count == 0:
		case c.Strays.Count >= min(conditions[c.Name].Usage.KeysIn[0]/leftoverShare, mostLeftovers):
			f.add(misplaced)
		default:
			f.warn(misplaced)
		}
	}
	return f
}
