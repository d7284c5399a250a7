package systemtest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards P7 and P9 without a catalog: a sidecar that gossip does not reach must not count its own epoch up to that of
// the others, and so come to use a server that has handed its keys over.
func TestASidecarThatIsCutOffCannotForkTheRing(t *testing.T) {
	t.Parallel()
	c, r := proofCluster(t, patient, keepPlainKeys, func(o *localcluster.Options) { o.CachesOnly = true })
	alone, other := c.Sidecars[0], c.Sidecars[1]
	c.AwaitMembers()
	key := "k"
	for n := 0; lookup(t, other, key).Cache != "c2"; n++ {
		key = fmt.Sprint("k", n)
	}
	dial(t, other.Redis).want(t, "OK", "SET", key, "kept")

	if err := alone.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := r.order(alone.Name, func(o *failpoint.Orders) { o.NoPeers = true }); err != nil {
		t.Fatal(err)
	}
	if err := alone.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	change := []string{"cache", "set", "c1", "--plain-keys", "auto"}
	alone.Run(change...).Fails("fix its gossip")
	other.MustRun("cache", "drain", "c2")
	source := dial(t, c.Caches[1].Addr())
	rig.Await(t, "the key has left c2", func() bool { return source.do(t, "EXISTS", key) == ":0" })
	alone.Run(change...).Fails("fix its gossip")

	if got := dial(t, alone.Redis).do(t, "GET", key); !strings.HasPrefix(got, "-") {
		t.Errorf("the sidecar that is cut off reads %q, want an error", got)
	}
	dial(t, other.Redis).want(t, "kept", "GET", key)
}
