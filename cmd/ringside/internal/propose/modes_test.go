package propose

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/config"
)

// twoServerPool returns the sources of a pool with two servers and more settings.
func twoServerPool(t *testing.T, settings string) Sources {
	t.Helper()
	text := `p: { redis: true, servers: ["127.0.0.1:7001:1", "127.0.0.1:7002:1"], ` + settings + ` }`
	return Sources{Twemproxy: poolFile(t, text)}
}

// Guards that the file keeps no key that a server's policy lets go, and splits transactions only on a pure cache.
func TestModesFollowTheServersPolicies(t *testing.T) {
	const lru, volatile, none = "allkeys-lru", "volatile-lru", "noeviction"
	for _, test := range []struct {
		name, pool string
		policies   []string
		keys       int64
		modes      string
		split      bool
	}{
		{"servers that evict", "", []string{lru, "allkeys-lfu"}, 9, "auto auto", true},
		{"one server that evicts", "", []string{lru}, 9, "auto", true},
		{"one server that does not", "", []string{none}, 0, "keep", false},
		{"mixed policies", "", []string{lru, none}, 9, "auto keep", false},
		{"volatile servers", "", []string{volatile, volatile}, 9, "keep keep", false},
		{"empty servers", "", []string{none, none}, 0, "auto auto", false},
		{"a pool that ejects", "auto_eject_hosts: true", []string{lru, volatile}, 9, "disposable disposable", true},
		{"and does not evict", "auto_eject_hosts: true", []string{lru, none}, 9, "disposable disposable", false},
		{"an empty pool that does not eject", "auto_eject_hosts: false", []string{none, none}, 0, "keep keep", false},
	} {
		o, from := Options{Redis: []string{"127.0.0.1:7001", "127.0.0.1:7002"}[:len(test.policies)]}, Sources{}
		if test.pool != "" {
			o, from = Options{}, twoServerPool(t, test.pool)
		}
		d, _ := loaded(t, o, from, nil)
		for i, policy := range test.policies {
			d.servers[i].facts.Usage.Policy = policy
			if test.keys > 0 {
				d.servers[i].keys = map[int]int64{0: test.keys}
			}
		}
		d.placeKeys()
		d.chooseModes()
		d.split = d.allEvictFreely()
		cfg, err := d.load()
		if err != nil {
			t.Fatalf("%s: %v", test.name, err)
		}
		modes := strings.Join(each.Map(cfg.Caches, func(c config.Cache) string { return c.PlainKeys }), " ")
		if modes != test.modes || cfg.Redis.SplitTransactions != test.split {
			t.Errorf("%s: want %s and split_transactions %v, got:\n%s", test.name, test.modes, test.split, d.render())
		}
	}
}

// Guards that commands fail when they would have failed with twemproxy, and not earlier.
func TestAPoolsTimeoutKeepsItsMeaning(t *testing.T) {
	for settings, want := range map[string]struct {
		timeout     time.Duration
		unreachable string
	}{
		"timeout: 400":    {400 * time.Millisecond, "error"},
		"timeout: 1":      {shortestReplyTimeout, "error"},
		"timeout: 900000": {longestReplyTimeout, "error"},
		"hash: murmur":    {longestReplyTimeout, "auto"},
	} {
		d, cfg := loaded(t, Options{}, twoServerPool(t, settings), nil)
		if cfg.Limits.ReplyTimeout != want.timeout || cfg.WhenCacheUnreachable != want.unreachable {
			t.Errorf("%s: want %v, got:\n%s", settings, want, d.render())
		}
	}
}
