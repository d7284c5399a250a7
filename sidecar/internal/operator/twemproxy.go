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
	"ringside/internal/wait"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file has the adoption of keys that a pool of twemproxy places. Unlike strays, those are in use, so they move by
// hand-overs.

// poolPollInterval is how often an Adopter looks at the hand-overs that it has begun.
const poolPollInterval = 50 * time.Millisecond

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
	carried := map[string]int64{} // by source; a hand-over's progress goes when the topology drops it
	for {
		for _, p := range a.handovers() {
			if p.Stopped {
				return found, fmt.Errorf("the hand-over from %s is stopped, and goes on when this is fixed: %w", p.From, p.Err)
			}
			found.Carried += p.Carried - carried[p.From]
			carried[p.From] = p.Carried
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
	return fmt.Errorf("some keys lie where twemproxy does not look for them, and their old values could be read after "+
		"the move: %s. `ringside cache adopt --flush` deletes those, and moves the others", strings.Join(places, "; "))
}

// poolWarnings reports a topology in which a pool of twemproxy places the keys.
func poolWarnings(t *topology.Topology) []admin.Problem {
	pool := keyplace.PoolOf(t)
	if pool == nil || pool.Moving() {
		return nil
	}
	state := admin.Problem{
		Kind: admin.RingUnadopted, What: "the keys are placed as twemproxy places them, so the ring cannot change",
		Detail: "both proxies find every key", Cure: "when no twemproxy is left, run `ringside cache adopt`",
	}
	if !pool.Intact() {
		state.What = "an adoption was cancelled, so the ring cannot change"
		state.Detail = "ringside finds every key, and twemproxy does not"
		state.Cure = "run `ringside cache adopt`"
	}
	all := []admin.Problem{state}
	for _, c := range t.Caches {
		if c.Strays.Count > 0 {
			all = append(all, cacheProblem(admin.CacheStrays, c.Name,
				fmt.Sprintf("holds %d keys that the pool places elsewhere", c.Strays.Count),
				"clients cannot read "+c.Strays.Names,
				"if twemproxy finds them, the key twemproxy of the file is not its pool: send no traffic to ringside. "+
					"If not, they are old values, which `ringside cache adopt --flush` deletes"))
		}
	}
	return all
}
