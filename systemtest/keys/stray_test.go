package keys

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// pushUndeclared makes a list whose name has no tag in common with the declared key, as dramatiq's scripts do.
const pushUndeclared = `return redis.call("rpush", KEYS[1] .. ":" .. ARGV[1], "m")`

// makeStrays has a script make 60 lists on one server, and returns it and their names.
func (c *cluster) makeStrays() (home *server, lists []string) {
	c.t.Helper()
	for i := range 60 {
		rig.Must(c.t, c.asked.Client.Eval(c.t.Context(), pushUndeclared, []string{"ns"}, fmt.Sprint("q", i)).Err())
		lists = append(lists, fmt.Sprint("ns:q", i))
	}
	return c.owner("ns"), lists
}

// wantStored checks that each list is on exactly one server, with its element.
func (c *cluster) wantStored(lists []string) {
	c.t.Helper()
	where := c.placement()
	for _, key := range lists {
		if len(where[key]) != 1 {
			c.t.Fatalf("%s is on the servers %q, want one", key, where[key])
		}
		got := c.server(where[key][0]).direct.LRange(c.t.Context(), key, 0, -1).Val()
		if !slices.Equal(got, []string{"m"}) {
			c.t.Errorf("%s is %q", key, got)
		}
	}
}

// wantStraysReported checks what the change's output, status, /changes and the metric say of a server's strays.
func (c *cluster) wantStraysReported(change rig.Result, s *server) {
	c.t.Helper()
	strays := slices.DeleteFunc(s.plainKeys(), func(key string) bool { return c.owner(key) == s })
	if len(strays) == 0 {
		c.t.Fatalf("%s has no strays", s.name)
	}
	c.awaitRest()
	count := fmt.Sprintf("%s holds %d keys that it does not own", s.name, len(strays))
	for _, sidecar := range c.Sidecars {
		shown := c.changesAt(sidecar).server(s.name)
		metric := int(sidecar.Metric("ringside_cache_stray_keys", fmt.Sprintf("server=%q", s.name)))
		if shown.Strays != len(strays) || metric != len(strays) {
			c.t.Errorf("%s counts %d strays in /changes and %d in its metric, want %d",
				sidecar.Name, shown.Strays, metric, len(strays))
		}
		for name := range strings.SplitSeq(strings.TrimSuffix(shown.StrayNames, ", ..."), ", ") {
			if !slices.Contains(strays, strings.Trim(name, `"`)) {
				c.t.Errorf("%s names %s, which is no stray", sidecar.Name, name)
			}
		}
		change.Succeeds("warning: "+count, shown.StrayNames)
		c.asked.Run("status").Fails(count, shown.StrayNames, "ringside cache adopt")
	}
}

// P9: no change of the ring deletes a key that a script made outside its tag, and the operator is told of such keys.
func TestStraysOutliveChangesOfTheRing(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, sidecars: 2})
	home, lists := c.makeStrays()
	other := c.servers[(slices.Index(c.servers, home)+1)%3]

	c.wantStraysReported(c.asked.Run("cache", "weight", other.name, "2", "--wait"), home)
	c.wantStored(lists)

	c.wantStraysReported(c.asked.Run("cache", "drain", home.name, "--wait"), home)
	c.wantStored(lists)

	left := fmt.Sprintf("still holds %d keys", len(home.plainKeys()))
	c.asked.Run("cache", "remove", home.name).Fails(left, "--lose-keys", "cache adopt")
	c.asked.Run("cache", "remove", home.name, "--lose-keys", "--wait").Succeeds(home.name + " is gone")
	c.wantStored(lists)
	c.asked.Run("status").Succeeds("all is well")
}

// P9: the count follows the ring. A server that gets the vnodes of its strays owns them, and clients read them.
func TestStraysAreCountedAnewWhenTheirServerGrows(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3})
	home, lists := c.makeStrays()
	other := c.servers[(slices.Index(c.servers, home)+1)%3]
	c.wantStraysReported(c.asked.Run("cache", "weight", other.name, "2", "--wait"), home)

	c.wantStraysReported(c.asked.Run("cache", "weight", other.name, "0", "--wait"), home)
	c.wantStored(lists)
}

// The cure that the messages name works: after cache adopt a drained server holds nothing, and can be removed.
func TestStraysOfADrainedServerAreAdopted(t *testing.T) {
	t.Parallel()
	c := startCluster(t, layout{servers: 3, catalog: true})
	home, lists := c.makeStrays()
	c.wantStraysReported(c.asked.Run("cache", "drain", home.name, "--wait"), home)

	strays := len(home.plainKeys())
	c.asked.Run("cache", "adopt").Succeeds(fmt.Sprintf("%d keys carried", strays))

	wantSameKeys(t, "KEYS", c.asked.Client.Keys(t.Context(), "*").Val(), lists)
	c.wantStored(lists)
	c.asked.Run("status").Succeeds("all is well")
	c.asked.Run("cache", "remove", home.name).Succeeds()
}
