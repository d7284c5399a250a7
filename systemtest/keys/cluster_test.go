package keys

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A layout says what a cluster is made of. It has no shards: all keys are plain.
type layout struct {
	servers   int // in the first ring: c1, c2 and so on
	spares    int // further servers, which a test may add
	sidecars  int // 0: one
	catalog   bool
	plainKeys string   // empty: the default
	config    string   // further lines of the file
	redisArgs []string // of every server
}

type cluster struct {
	*rig.Cluster // nil until startSidecars

	t       *testing.T
	layout  layout
	servers []*server    // the spares too
	asked   *rig.Sidecar // gets the operator's commands and the test's reads
}

// newCluster starts only the cache servers.
func newCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := &cluster{t: t, layout: l}
	for i := range l.servers + l.spares {
		c.servers = append(c.servers, newServer(t, fmt.Sprintf("c%d", i+1), l.redisArgs...))
	}
	return c
}

func startCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := newCluster(t, l)
	c.startSidecars()
	return c
}

func (c *cluster) startSidecars() {
	c.t.Helper()
	plan := rig.Plan{Limits: rig.Patient()}
	if c.layout.catalog {
		plan.Catalog = rig.Postgres(c.t).Database(c.t)
	}
	if c.layout.plainKeys != "" {
		plan.Config = "plain_keys: " + c.layout.plainKeys + "\n"
	}
	plan.Config += c.layout.config
	for _, s := range c.servers[:c.layout.servers] {
		plan.Caches = append(plan.Caches, rig.Cache{Addr: s.relay.Addr()})
	}
	c.Cluster = rig.Start(c.t, plan, max(c.layout.sidecars, 1))
	c.asked = c.First()
	c.AwaitMembers()
	c.awaitRest()
}

func (c *cluster) server(name string) *server {
	return c.servers[slices.IndexFunc(c.servers, func(s *server) bool { return s.name == name })]
}

// owner returns the server on which the ring places a key.
func (c *cluster) owner(key string) *server {
	c.t.Helper()
	fields, err := c.asked.Client.Do(c.t.Context(), "RING", "LOOKUP", key).Slice()
	rig.Must(c.t, err)
	return c.server(fmt.Sprint(fields[slices.Index(fields, "cache")+1]))
}

// awaitRest returns when all living sidecars have the same ring, use its active servers, and carry out no change.
func (c *cluster) awaitRest() {
	c.t.Helper()
	rig.Await(c.t, "the ring is at rest", func() bool {
		epoch := c.changesAt(c.asked).Epoch
		return !slices.ContainsFunc(c.Running(), func(s *rig.Sidecar) bool {
			now := c.changesAt(s)
			return now.Changing || now.Epoch != epoch || slices.ContainsFunc(now.Servers, func(s serverState) bool {
				return s.State == "joining" || s.State == "active" && !s.Well
			})
		})
	})
}

// wantRing checks the states and weights of the servers; see changes.ring.
func (c *cluster) wantRing(want string) {
	c.t.Helper()
	if got := c.changesAt(c.asked).ring(); got != want {
		c.t.Errorf("the ring is %q, want %q", got, want)
	}
}

// placement lists the servers that hold each plain key, of those that live.
func (c *cluster) placement() map[string][]string {
	c.t.Helper()
	where := map[string][]string{}
	for _, s := range c.livingServers() {
		for _, key := range s.plainKeys() {
			where[key] = append(where[key], s.name)
		}
	}
	return where
}

func (c *cluster) livingServers() []*server {
	return slices.DeleteFunc(slices.Clone(c.servers), func(s *server) bool { return s.dead })
}

// wantTidy checks that the servers hold the keys that clients see, each once, and nothing that a hand-over has left
// behind. No client may be writing.
func (c *cluster) wantTidy() {
	c.t.Helper()
	c.awaitRest()
	visible, err := c.asked.Client.Keys(c.t.Context(), "*").Result()
	rig.Must(c.t, err)
	var stored []string
	for _, s := range c.livingServers() {
		stored = append(stored, s.plainKeys()...)
		if left := s.keys("rs:copied:*"); len(left) > 0 {
			c.t.Errorf("%s still has %q", s.name, left)
		}
	}
	wantSameKeys(c.t, "the servers", stored, visible)
}

// wantSameKeys compares two lists of names in any order. A name may be in got only as often as in want.
func wantSameKeys(t *testing.T, what string, got, want []string) {
	t.Helper()
	balance := map[string]int{}
	for _, name := range got {
		balance[name]++
	}
	for _, name := range want {
		balance[name]--
	}
	var surplus, missing []string
	for name, n := range balance {
		if n > 0 {
			surplus = append(surplus, name)
		} else if n < 0 {
			missing = append(missing, name)
		}
	}
	if len(surplus)+len(missing) > 0 {
		t.Errorf("%s: %d keys too many (%s), %d missing (%s)",
			what, len(surplus), few(surplus), len(missing), few(missing))
	}
}

func few(items []string) string { return strings.Join(items[:min(len(items), 5)], "; ") }
