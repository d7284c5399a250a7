package keys

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/twemproxy"
	"ringside/internal/rig"
)

// A fleet is three servers that twemproxy has filled, and a spare one.
type fleet struct {
	*cluster
	proxy   *twemproxy.Server
	through *redis.Client // of twemproxy
	data    dataset
	expiry  map[string]time.Duration // as PEXPIRETIME gives it
}

// newFleet writes 3,000 keys, two thirds of them with a TTL. It starts no sidecar.
func newFleet(t *testing.T, catalog bool) *fleet {
	t.Helper()
	f := &fleet{cluster: newCluster(t, layout{servers: 3, spares: 1, sidecars: 2, catalog: catalog})}
	options := twemproxy.Options{Dir: t.TempDir(), Hash: "fnv1a_64"}
	for _, s := range f.servers[:3] {
		options.Servers = append(options.Servers, s.relay.Addr())
	}
	var err error
	f.proxy, err = twemproxy.Start(t.Context(), options)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, f.proxy.Kill()) })
	f.through = connectToTwemproxy(t, f.proxy.Addr)
	f.data = fill(t, f.through, 3000, 0)
	hours := 0
	f.data.each(t, f.through, func(pipe redis.Pipeliner, key string) {
		if hours++; hours%3 != 0 {
			pipe.Expire(t.Context(), key, time.Duration(hours)*time.Hour)
		}
	})
	f.expiry = map[string]time.Duration{}
	for _, s := range f.servers[:3] {
		own := s.plainKeys()
		if len(own) < 100 {
			t.Fatalf("twemproxy has given %s only %d keys", s.name, len(own))
		}
		maps.Copy(f.expiry, expiryOf(t, s.direct, own))
	}
	return f
}

// connectToTwemproxy turns the HELLO of go-redis into a GET: twemproxy hangs up on commands that it does not know.
func connectToTwemproxy(t *testing.T, addr string) *redis.Client {
	var f filters
	f.add(func(command []string) {
		if is(command, "hello") {
			command[0] = "get"
		}
	})
	client := redis.NewClient(&redis.Options{
		Addr: rig.NewRelay(t, addr, f.tap).Addr(), Protocol: 2, DisableIdentity: true,
		MaxRetries: -1, ReadTimeout: rig.Limit,
	})
	t.Cleanup(func() { _ = client.Close() }) // nothing is under way
	return client
}

func expiryOf(t *testing.T, client *redis.Client, keys []string) map[string]time.Duration {
	t.Helper()
	pipe, replies := client.Pipeline(), map[string]*redis.DurationCmd{}
	for _, key := range keys {
		replies[key] = pipe.PExpireTime(t.Context(), key)
	}
	_, err := pipe.Exec(t.Context())
	rig.Must(t, err)
	expiry := map[string]time.Duration{}
	for key, reply := range replies {
		expiry[key] = reply.Val()
	}
	return expiry
}

// wantWhole checks that all keys are readable through ringside, with their TTLs.
func (f *fleet) wantWhole() {
	f.t.Helper()
	f.wantReadable(f.data)
	for key, got := range expiryOf(f.t, f.asked.Client, f.data.keys()) {
		if !sameExpiry(f.expiry[key], got) {
			f.t.Fatalf("%s expires at %v, want %v", key, got, f.expiry[key])
		}
	}
	f.wantTidy()
}

// hidden returns the keys that no client of ringside can read.
func (f *fleet) hidden() []string { return f.data.without(f.data.found(f.t, f.asked.Client)).keys() }

// P9, and the documented procedure for a proxy whose placement ringside does not know.
func TestComingFromTwemproxy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, catalog := range []bool{false, true} {
		t.Run(fmt.Sprint("catalog ", catalog), func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, catalog)
			before, spare := f.placement(), f.server("c4").relay.Addr()

			// Step 1: start the sidecars with twemproxy's servers under caches. Applications stay with twemproxy.
			f.startSidecars()
			hidden := len(f.hidden())
			warning := fmt.Sprintf("until `ringside cache adopt` has carried them to their owners\" keys=%d\n", hidden)
			if hidden < 1000 || !strings.Contains(f.asked.Printed(), warning) {
				t.Errorf("%d keys are hidden, and the log does not say %q", hidden, warning)
			}

			// Step 2: status counts the keys that lie elsewhere. The ring cannot change, and the way back is open.
			f.asked.Run("status").Fails("keys that it does not own", "the ring cannot change until `ringside cache adopt`")
			for _, change := range []string{"add c4 " + spare, "drain c1", "weight c2 2", "weight c3 0"} {
				f.asked.Run(strings.Fields("cache " + change)...).Fails("ringside cache adopt")
			}
			f.wantRing("c1 active 1, c2 active 1, c3 active 1")
			if !maps.EqualFunc(f.placement(), before, slices.Equal) {
				t.Fatal("keys have moved or gone before cache adopt")
			}
			wantSameKeys(t, "GET through twemproxy", f.data.found(t, f.through), f.data.keys())

			// Step 3: stop the applications' traffic, and twemproxy.
			rig.Must(t, f.proxy.Kill())

			// Step 4: cache adopt, through any sidecar.
			f.asked = f.Sidecars[1]
			f.asked.Run("cache", "adopt").Succeeds(fmt.Sprintf("%d keys carried to their owners", hidden))
			f.asked.Run("status").Succeeds("all is well")

			// Step 5: point the applications at ringside. The ring may change from now on.
			f.wantWhole()
			f.asked.Run("cache", "add", "c4", spare, "--wait").Succeeds("c4 is active")
			f.wantWhole()
		})
	}
}

// P9: --flush deletes the keys that no client can read, and no others.
func TestAdoptFlush(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, catalog := range []bool{false, true} {
		t.Run(fmt.Sprint("catalog ", catalog), func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, catalog)
			f.startSidecars()
			hidden := f.hidden()

			f.asked.Run("cache", "adopt", "--flush").Succeeds(fmt.Sprintf("%d keys deleted", len(hidden)))

			wantSameKeys(t, "the keys that cannot be read", f.hidden(), hidden)
			f.data = f.data.without(hidden)
			f.wantWhole()
			f.asked.Run("status").Succeeds("all is well")
			f.asked.Run("cache", "weight", "c1", "2").Succeeds()
		})
	}
}

// P9: ringside cannot know which of two values is the right one, so it names the key and touches neither.
func TestAdoptLeavesAKeyOnTwoServersAlone(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, catalog := range []bool{false, true} {
		t.Run(fmt.Sprint("catalog ", catalog), func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, catalog)
			f.startSidecars()
			hidden, where := f.hidden(), f.placement()
			// The second value of one key is on its owner, and that of the other on the third server.
			twice := map[string]*server{hidden[0]: f.owner(hidden[0])}
			for _, s := range f.servers[:3] {
				if s != f.owner(hidden[1]) && s.name != where[hidden[1]][0] {
					twice[hidden[1]] = s
				}
			}
			for key, s := range twice {
				rig.Must(t, s.direct.Set(t.Context(), key, "second", 0).Err())
			}

			names := []string{fmt.Sprintf("%q", hidden[0]), fmt.Sprintf("%q", hidden[1])}
			f.asked.Run("cache", "adopt").Fails(append(names, "left alone", fmt.Sprintf("%d keys carried", len(hidden)-2))...)

			f.asked.Run("status").Fails(names...)
			f.wantReadable(f.data.without(hidden[:2]))
			for key, s := range twice {
				first := f.server(where[key][0]).direct.Get(t.Context(), key).Val()
				second := s.direct.Get(t.Context(), key).Val()
				if first != f.data[key] || second != "second" || len(f.placement()[key]) != 2 {
					t.Errorf("%s is %q and %q, on %q", key, first, second, f.placement()[key])
				}
				rig.Must(t, s.direct.Del(t.Context(), key).Err())
			}
			f.asked.Run("cache", "adopt").Succeeds("2 keys carried")
			f.wantWhole()
			f.asked.Run("status").Succeeds("all is well")
		})
	}
}
