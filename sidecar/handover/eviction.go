package handover

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/redisinfo"
	"ringside/sidecar/topology"
)

// eviction is what a server does when it is full.
type eviction struct {
	freely  bool  // see redisinfo.EvictsFreely
	anyKey  bool  // also keys without a TTL, such as claims and ledgers
	limit   int64 // maxmemory; 0: none
	evicted int64 // keys so far
}

// evicts reports whether the server evicts freely, and has a limit or has had one.
func (e eviction) evicts() bool { return e.freely && (e.limit > 0 || e.evicted > 0) }

// evictionOf asks one of t's servers.
func (c *Carrier) evictionOf(
	ctx context.Context, t *topology.Topology, name string, client *redis.Client,
) (eviction, error) {
	info, err := client.Info(ctx).Result()
	if err != nil {
		return eviction{}, serverError(name, err)
	}
	policy := cache.InfoField(info, "maxmemory_policy")
	return eviction{
		freely: redisinfo.EvictsFreely(policy, c.isDisposable(t, name)), anyKey: redisinfo.EvictsFreely(policy, false),
		limit: cache.InfoNumber(info, "maxmemory"), evicted: cache.InfoNumber(info, "evicted_keys"),
	}, nil
}

// isDisposable reports a server's mode. Until adoption all servers are kept, so an operator's choice counts then.
func (c *Carrier) isDisposable(t *topology.Topology, name string) bool {
	i := t.CacheIndex(name)
	if i < 0 || c.deps.Keeps != nil && c.deps.Keeps(name) {
		return false
	}
	s := &t.Caches[i]
	return !t.KeepsPlainKeys(s) || t.Unadopted() && s.PlainKeys == topology.Disposable
}

// allowance lets copies make a destination evict. The zero value does not.
type allowance struct {
	limit   int64 // the destination's maxmemory
	anyKey  bool  // as in eviction
	sources int   // that hand keys to it
}

func (a allowance) granted() bool { return a.limit > 0 }

// allowance returns that of a destination for keys from so many servers, all of which evict freely.
func (e eviction) allowance(sources int) allowance {
	if !e.freely || e.limit == 0 {
		return allowance{}
	}
	return allowance{limit: e.limit, anyKey: e.anyKey, sources: sources}
}

// tooLarge reports whether a key of so many bytes could only empty the destination, and then be evicted itself.
func (a allowance) tooLarge(bytes int64) bool {
	return a.granted() && bytes > a.limit-a.limit/reserveShare
}

// Requests count against the destination's limit several times over before their script runs, and must not make it
// evict its marker and the claim each time. So one payload, and the batches of all sources, get only a share of it.
const (
	payloadShare = 8
	batchShare   = 32
)

// payloadBytes lowers a bound on one payload to what the destination bears.
func (a allowance) payloadBytes(bytes int64) int64 {
	if !a.granted() {
		return bytes
	}
	return min(bytes, a.limit/payloadShare)
}

// batchBytes lowers a bound on one batch to what the destination bears.
func (a allowance) batchBytes(bytes int) int {
	if !a.granted() {
		return bytes
	}
	return int(min(int64(bytes), a.limit/batchShare/int64(a.sources)+1))
}

// ledgerKeys is how many names of that length one ledger may list. A ledger keeps the names of evicted copies, so all
// of them together get only half of the memory.
func (a allowance) ledgerKeys(nameLength int) int64 {
	return a.limit / 2 / int64(a.sources) / int64(ledgerBytes+nameLength)
}

// allowanceIn decides whether the hand-overs of t may make a server evict: it must evict freely, and so must all that
// hand keys to it, since one's copies would displace another's. A source that cannot be asked counts as one that does
// not. clientOf connects to a server's database 0.
func (c *Carrier) allowanceIn(
	ctx context.Context, t *topology.Topology, to string, clientOf func(name string) (*redis.Client, error),
) (allowance, error) {
	ask := func(name string) (eviction, error) {
		client, err := clientOf(name)
		if err != nil {
			return eviction{}, err
		}
		return c.evictionOf(ctx, t, name, client)
	}
	destination, err := ask(to)
	if err != nil || !destination.allowance(1).granted() {
		return allowance{}, err
	}
	sources := 0
	for _, h := range t.Handovers {
		if !slices.Contains(targetsOf(t, h), to) {
			continue
		}
		if source, _ := ask(h.From); !source.freely {
			return allowance{}, ctx.Err()
		}
		sources++
	}
	return destination.allowance(max(sources, 1)), nil
}

// allowanceOf is allowanceIn by the Carrier's own connections.
func (c *Carrier) allowanceOf(ctx context.Context, t *topology.Topology, to string) (allowance, error) {
	return c.allowanceIn(ctx, t, to, func(name string) (*redis.Client, error) { return c.client(t, name, "") })
}
