package handover

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// Format 1 carries each key when a command declares it. A script may also touch other keys of its tag, and would run on
// the new owner while those are still on the source. So the driver carries all keys with a tag while commands are held.

// tagsWithin bounds that. Keys that are left then are carried as all others; a trial refuses a change that has too
// many.
const tagsWithin = 3 * time.Second

func hasTag(key string) bool { return len(ring.CacheKey([]byte(key))) != len(key) }

// eachTagged tells visit the moving keys that have a tag, by their new owner, page by page. The key whose whole name is
// the tag is among them.
func (d *driver) eachTagged(ctx context.Context, from *redis.Client, t *topology.Topology, visit func(map[string][]string) (bool, error)) error {
	placer := newPlacer(t)
	return serverError(d.h.From, cache.EachPage(ctx, from, "*{*}*", func(names []string) (bool, error) {
		all := map[string]string{}
		for _, name := range names {
			if duty, to := placer.duty(d.h, name); duty == carry && hasTag(name) {
				all[name] = to
				if tag := string(ring.CacheKey([]byte(name))); isPlain(tag) && !hasTag(tag) {
					all[tag] = to
				}
			}
		}
		byOwner := map[string][]string{}
		for key, to := range all {
			byOwner[to] = append(byOwner[to], key)
		}
		return visit(byOwner)
	}))
}

// anyTagged reports whether any key with a tag moves. It is asked before the hold, which would last for the whole scan.
func (d *driver) anyTagged(ctx context.Context, from *redis.Client) (found bool, err error) {
	err = d.eachTagged(ctx, from, d.c.deps.Current(), func(some map[string][]string) (bool, error) {
		found = len(some) > 0
		return !found, nil
	})
	return found, err
}

// carryTags does what it can within tagsWithin: a hold of format 1 cannot be taken back.
func (d *driver) carryTags(ctx context.Context, from *redis.Client) {
	ctx, cancel := context.WithTimeout(ctx, tagsWithin)
	defer cancel()
	t := d.c.deps.Current()
	p := &pages{d: d, t: t, at: topology.Held, failed: map[string]error{}}
	err := d.eachTagged(ctx, from, t, func(some map[string][]string) (bool, error) {
		to := map[string][]*item{}
		for owner, keys := range some {
			for _, key := range keys {
				to[owner] = append(to[owner], &item{key: key})
			}
		}
		p.work(ctx, to)
		return true, p.failure()
	})
	if err != nil || p.left > 0 {
		d.c.log.Warn("not all keys with a {tag} change owner at one instant; `ringside cluster upgrade` rules that out", "from", d.h.From, "error", err)
	}
}
