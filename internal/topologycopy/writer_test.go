package topologycopy

import (
	"errors"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// A fixture is a server with the cluster's first marker.
type fixture struct {
	*testing.T
	client               *redis.Client
	first, kept, weighed *topology.Topology
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	f := &fixture{T: t, client: rig.DialRedis(t, rig.Redis(t).Addr(), 0).Client}
	f.first, f.kept, f.weighed = history(t, member("c1", "a:1", "r1"), member("c2", "a:2", "r2"))
	f.mark(markerBy(f.first, "c1"))
	return f
}

func (f *fixture) mark(m topology.Marker) {
	rig.Must(f, f.client.Set(f.Context(), topology.MarkerName, m.String(), 0).Err())
}

func withKeys(keys ...string) (s signer) {
	for _, key := range keys {
		s.keys = append(s.keys, []byte(key))
	}
	return s
}

func (f *fixture) store(t *topology.Topology, keys ...string) (later uint64) {
	f.Helper()
	later, err := newWriter(t, withKeys(keys...)).store(f.Context(), f.client)
	rig.Must(f, err)
	return later
}

// want checks which copy a reader with the keys gets; nil: none.
func (f *fixture) want(t *topology.Topology, keys ...string) {
	f.Helper()
	fields, err := readFields(f.Context(), f.client)
	rig.Must(f, err)
	r, err := withKeys(keys...).open(fields)
	if err != nil && !errors.Is(err, errUnsigned) {
		f.Fatal(err)
	}
	if (r == nil) != (t == nil) || r != nil && r.topology.Digest() != t.Digest() {
		f.Errorf("with the keys %q the copy is %q, and was opened: %v", keys, fields[labelField], r != nil)
	}
}

func TestACopyOnlyGoesForward(t *testing.T) {
	f := newFixture(t)
	f.store(f.first)
	f.store(f.weighed)
	if later := f.store(f.kept); later != f.weighed.Epoch {
		t.Errorf("a sidecar that is behind hears of epoch %d", later)
	}
	f.want(f.weighed)
}

func TestAServerOfAnotherClusterOrEpochGetsNoCopy(t *testing.T) {
	f := newFixture(t)
	for _, m := range []topology.Marker{{Epoch: 1, Cluster: "other"}, markerBy(f.weighed, "c1")} {
		f.mark(m)
		f.store(f.kept)
		f.want(nil)
	}
}

func TestACopyIsReadableThroughARotationOfKeys(t *testing.T) {
	f := newFixture(t)
	f.store(f.first)
	f.want(nil, "old")
	f.store(f.first, "old")
	f.want(f.first, "old", "new")
	f.want(nil, "new")

	f.store(f.first, "new") // the other signature stays
	f.want(f.first, "old")
	f.want(f.first, "new")
	f.want(f.first)

	f.store(f.kept, "new")
	f.want(nil, "old")
	f.want(f.kept, "new")
}

func TestWhatAScriptHasWrittenIsReplaced(t *testing.T) {
	f := newFixture(t)
	rig.Must(t, f.client.Set(t.Context(), Key, "text", 0).Err())
	f.store(f.first, "key")
	f.want(f.first, "key")

	// A later topology, under the signature of the present one.
	rig.Must(t, f.client.HSet(t.Context(), Key, labelField, labelOf(f.weighed), topologyField, f.weighed.Encode()).Err())
	f.want(nil, "key")
	if later := f.store(f.first, "key"); later != 0 {
		t.Errorf("the epoch %d was believed", later)
	}
	f.want(f.first, "key")
}

func TestAFullServerTakesTheCopy(t *testing.T) {
	f := newFixture(t)
	rig.Must(t, f.client.ConfigSet(t.Context(), "maxmemory", "1").Err())
	f.store(f.first)
	f.store(f.first, "key")
	f.want(f.first, "key")
}

func TestTheCopyIsCountedAsRingsidesOwn(t *testing.T) {
	if own, expires := cache.IsBookkeeping(Key); !own || expires || !slices.Contains(cache.Markers(nil), Key) {
		t.Errorf("package cache does not know %s as a lasting key of ringside's", Key)
	}
}
