package systemtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/shard"
)

// poisonLife is how long poison lasts (cache.Config.PoisonTTL).
const poisonLife = 15 * time.Second

// deathAfterCommit kills a sidecar between the commit of a write and its clean-up. Nobody reads the older value then, through any sidecar, although nobody may
// fill the entry. The function that it returns looks whether the entry is filled again once the poison's life is over.
func deathAfterCommit(t *testing.T, c *cluster, r *network) (afterwards func(t *testing.T)) {
	t.Helper()
	const key = "user:4001"
	c.awaitFollowers(t, c.Sidecars...) // until then rows are cached for a second only
	victim := c.Sidecars[1]
	readers := []*wire{dial(t, c.Sidecars[0].Redis), dial(t, c.Sidecars[2].Redis)}
	for _, w := range readers {
		w.want(t, "user 4001", "HGET", key, "name")
	}
	server := lookup(t, c.Sidecars[0], key).Cache
	entries := func(w *wire) (kinds string) {
		for _, name := range mustAsk(t, w, []string{"KEYS", "rs:*:" + key}) {
			for name := range strings.FieldsSeq(strings.Trim(name, "[]")) {
				if text := w.do(t, "GET", name); text != "(nil)" {
					kinds += text[:1]
				}
			}
		}
		return kinds
	}
	var redis *wire
	for _, s := range c.Caches {
		if s.Name == server {
			redis = dial(t, s.Addr())
		}
	}
	if kinds := entries(redis); kinds != "V" {
		t.Fatalf("the row is cached as %q", kinds)
	}

	order := failpoint.Order{}
	if err := r.order(victim.Name, func(o *failpoint.Orders) { o.At[failpoint.Cleaning] = order }); err != nil {
		t.Fatal(err)
	}
	if err := r.seen(victim); err != nil {
		t.Fatal(err)
	}
	// The victim has just started. On a busy machine its first session for a write can take longer than
	// shard_queue_wait, and so can its reading of the catalogs. A write that is refused for either has changed nothing.
	writer := dial(t, victim.Redis)
	rig.Await(t, "the write gets a session", func() bool {
		v, err := writer.ask([]string{"HSET", key, "name", "after"})
		if err != nil {
			return true
		}
		reply := show(v[0])
		if !strings.HasPrefix(reply, "-OVERLOADED") && !strings.HasSuffix(reply, shard.ErrCatalogsUnread.Error()) {
			t.Fatalf("the write was answered with %s", reply)
		}
		return false
	})
	killed := time.Now()
	rig.Await(t, "the sidecar has died", func() bool { return !victim.Running() })
	if err := r.heal(); err != nil {
		t.Fatal(err)
	}
	read := func(rounds int) {
		for range rounds {
			for _, w := range readers {
				w.want(t, "after", "HGET", key, "name")
			}
		}
	}
	read(2) // few, so that the poison is still young; one would be enough to replace it by a fill
	if kinds := entries(redis); kinds != "P" {
		t.Errorf("the row is cached as %q, want its writer's poison", kinds)
	}
	read(48)
	if err := victim.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return func(t *testing.T) {
		w := dial(t, c.Sidecars[0].Redis)
		rig.Must(t, rig.Poll(poisonLife+30*time.Second, func() error {
			w.want(t, "after", "HGET", key, "name")
			if kinds := entries(redis); kinds != "V" {
				return fmt.Errorf("the row is cached as %q: %s", kinds, redis.do(t, "KEYS", "rs:*:"+key))
			}
			return nil
		}))
		if took := time.Since(killed); took < poisonLife/2 {
			t.Errorf("the entry was filled %v after the death: its poison did not last", took)
		}
	}
}
