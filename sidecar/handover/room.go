package handover

import (
	"context"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/redisinfo"
)

// Copies leave a sixteenth of a server's maxmemory free, within these bounds. That is for what clients write meanwhile,
// for buffers, and for the batches that other drivers have under way.
const (
	reserveShare = 16
	reserveMin   = 1 << 20
	reserveMax   = 64 << 20
)

// room keeps copies from filling a destination up: a full server refuses the writes of its clients, or evicts their
// keys. With an allowance, all that the server can evict counts as free. Safe for concurrent use.
type room struct {
	name    string
	client  *redis.Client
	allowed allowance

	mu       sync.Mutex // guards the following
	underWay int64      // bytes that take has granted, and that the server may not have yet
	// evictable is about how many bytes of copies of rows the server had, less what take has granted since.
	evictable int64
}

// take fails with a *StopError unless the server can store so many bytes more. A server that evicts may drop copies of
// rows for them. After nil the caller calls stored, when the server has the bytes or will not get them.
func (r *room) take(ctx context.Context, bytes int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.allowed.anyKey {
		r.underWay += bytes
		return nil
	}
	info, err := r.client.Info(ctx).Result()
	if err != nil {
		return serverError(r.name, err)
	}
	limit := cache.InfoNumber(info, "maxmemory")
	reserve := min(max(limit/reserveShare, reserveMin), reserveMax)
	used := cache.InfoNumber(info, "used_memory") - cache.InfoNumber(info, "mem_not_counted_for_evict")
	free := limit - reserve - used - r.underWay
	if r.allowed.granted() {
		free += int64(float64(used) * expiringShare(info))
	}
	if limit > 0 && bytes > 0 && bytes > free {
		if bytes > free+r.evictable && cache.InfoField(info, "maxmemory_policy") != "noeviction" {
			if r.evictable, err = r.rowBytes(ctx); err != nil {
				return serverError(r.name, err)
			}
		}
		if bytes > free+r.evictable {
			return stop("%s has not enough memory: keys that it is to get need about %s, and %s of its maxmemory are "+
				"free beyond a reserve of %s. Raise maxmemory, or add a server",
				r.name, mebibytes(bytes), mebibytes(max(free+r.evictable, 0)), mebibytes(reserve))
		}
		r.evictable -= bytes
	}
	r.underWay += bytes
	return nil
}

func (r *room) stored(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.underWay -= bytes
}

func (r *room) rowBytes(ctx context.Context) (int64, error) {
	var sampled int64
	isEntry := func(key string) bool { _, _, _, entry := cache.ParseName(key); return entry }
	scale, err := measure(ctx, r.client, isEntry, func(_, _ string, bytes int64) { sampled += bytes })
	return scale.of(sampled), err
}

// expiringShare reads from INFO which share of a server's keys have a TTL.
func expiringShare(info string) float64 {
	databases, _ := redisinfo.Databases(info) // a malformed line counts as no keys
	var keys, expiring int64
	for _, db := range databases {
		keys, expiring = keys+db.Keys, expiring+db.Expires
	}
	return float64(expiring) / float64(max(keys, 1))
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
