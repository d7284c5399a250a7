package topologycopy

import (
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func TestMain(m *testing.M) { rig.Main(m) }

const testCluster, testScope = "00000000000000aa", "scope"

// history returns a first topology, its successor with another mode, and that one's with another weight.
func history(t testing.TB, caches ...topology.Cache) (first, kept, weighed *topology.Topology) {
	t.Helper()
	first, err := topology.Found(testCluster, caches, nil, false)
	rig.Must(t, err)
	kept, err = topology.SetPlainKeys(first, "c1", topology.Keep)
	rig.Must(t, err)
	weighed, err = topology.WeighCache(kept, "c1", 2)
	rig.Must(t, err)
	return first, kept, weighed
}

func member(name, addr, runID string) topology.Cache {
	return topology.Cache{Name: name, Addr: addr, Weight: 1, State: topology.Active, RunID: runID, Gen: 1}
}

// markerBy returns the marker that t gives a server.
func markerBy(t *topology.Topology, server string) topology.Marker {
	m := topology.Marker{Epoch: t.Epoch, Cluster: t.ID(), Server: server, Scope: testScope, Ring: t.RingDigest()}
	return m.Raised(t.Format())
}

// Guards C2.
func TestWhichCopyCounts(t *testing.T) {
	first, kept, weighed := history(t, member("c1", "a:1", "r1"), member("c2", "a:2", "r2"))
	old, now := markerBy(first, "c1"), markerBy(weighed, "c1")
	with := func(m topology.Marker, change func(*topology.Marker)) topology.Marker { change(&m); return m }
	otherRing := with(old, func(m *topology.Marker) { m.Ring = "other" })
	for name, tc := range map[string]struct {
		sights []sight
		want   *topology.Topology
	}{
		"the newest":                        {[]sight{{marker: old, copy: &record{first, old}}, {marker: now, copy: &record{weighed, old}}}, weighed},
		"a change that no marker shows":     {[]sight{{marker: old, copy: &record{kept, old}}}, kept},
		"a ring that no marker shows yet":   {[]sight{{marker: old, copy: &record{weighed, old}}}, weighed},
		"a later marker on another server":  {[]sight{{marker: old, copy: &record{kept, old}}, {marker: now}}, nil},
		"another ring in the same epoch":    {[]sight{{marker: otherRing, copy: &record{kept, old}}}, nil},
		"another ring in an earlier marker": {[]sight{{marker: otherRing}, {marker: now, copy: &record{weighed, old}}}, weighed},
		"a later marker of the same ring": {
			[]sight{{marker: with(old, func(m *topology.Marker) { m.Epoch = 9 }), copy: &record{kept, old}}}, nil,
		},
		"a later format": {
			[]sight{{marker: with(old, func(m *topology.Marker) { m.Format++ }), copy: &record{kept, old}}}, nil,
		},
		"on a server that another cluster has taken": {
			[]sight{{marker: old}, {marker: with(old, func(m *topology.Marker) { m.Cluster = "b" }), copy: &record{kept, old}}}, nil,
		},
		"the marker was evicted":         {[]sight{{runID: "r1", evicts: true, copy: &record{kept, old}}}, kept},
		"the marker was deleted":         {[]sight{{runID: "r1", copy: &record{kept, old}}}, nil},
		"no marker, and another process": {[]sight{{runID: "r9", evicts: true, copy: &record{kept, old}}}, nil},
	} {
		markers := markersOf(tc.sights, testCluster)
		if got := newest(tc.sights, testCluster, func(r *record) bool { return r.confirmedBy(markers) }); got != tc.want {
			t.Errorf("%s: got a copy: %v, want one: %v", name, got != nil, tc.want != nil)
		}
	}
}

func TestWhichClusterAFileMeans(t *testing.T) {
	of := func(cluster, name string) sight {
		return sight{name: name, marker: topology.Marker{Epoch: 1, Cluster: cluster, Server: name, Scope: testScope}}
	}
	renamed, otherLabel := of("a", "c1"), of("a", "c1")
	renamed.name, otherLabel.marker.Scope = "c2", "other"
	for name, tc := range map[string]struct {
		listed []sight
		want   string
	}{
		"one marked server":   {[]sight{{name: "c1"}, of("a", "c2")}, "a"},
		"most of the servers": {[]sight{of("b", "c1"), of("a", "c2"), of("a", "c3")}, "a"},
		"a tie":               {[]sight{of("b", "c1"), of("a", "c2")}, ""},
		"under another name":  {[]sight{renamed}, ""},
		"another label":       {[]sight{otherLabel}, ""},
	} {
		if got := clusterOf(tc.listed, testScope); got != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

func FuzzOpen(f *testing.F) {
	first, _, _ := history(f, member("c1", "a:1", "r1"), member("c2", "a:2", "r2"))
	f.Add(first.Encode(), markerBy(first, "c1").String())
	f.Fuzz(func(t *testing.T, body []byte, marker string) {
		fields := map[string]string{topologyField: string(body), markerField: marker}
		if r, _ := (signer{keys: [][]byte{{1}}}).open(fields, first); r != nil {
			t.Error("a copy without a signature was opened")
		}
	})
}
