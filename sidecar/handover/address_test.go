package handover

import (
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func TestWhatANewAddressHolds(t *testing.T) {
	for name, c := range map[string]struct {
		met       candidate
		continues bool
		want      Prospect
		rejected  bool
	}{
		"a promoted replica":  {met: candidate{owner: ours, keep: true, keys: 1}, continues: true, want: Prospect{Lineage: Successor}},
		"a backup":            {met: candidate{owner: ours, keep: true, keys: 1}, want: Prospect{Lineage: Earlier}},
		"the former primary":  {met: candidate{owner: ours, keep: true, keys: 1, replaced: true}, want: Prospect{Earlier, true}},
		"empty":               {met: candidate{keep: true}},
		"keys and no marker":  {met: candidate{keep: true, keys: 1}, continues: true, want: Prospect{NeedsClaim: true}},
		"another server's":    {met: candidate{owner: otherName}, rejected: true},
		"another cluster's":   {met: candidate{owner: foreign}, rejected: true},
		"used by another one": {met: candidate{owner: foreignLive}, rejected: true},
	} {
		if got, err := c.met.prospect(c.continues); (err != nil) != c.rejected || err == nil && got != c.want {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}

// Guards H3 across a change of an address: see fenceFormer.
func TestAdmissionFencesTheFormerAddress(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 1, 2)
	c, before := f.carrier(testConfig(), nil), f.current()
	c.deps.At = func(epoch uint64) *topology.Topology {
		return map[uint64]*topology.Topology{before.Epoch: before}[epoch]
	}
	lagging := f.db["c1"].Conn()
	defer lagging.Close()
	rig.Must(t, lagging.ClientSetName(ctxb, topology.Caller{Sidecar: "a2", Epoch: before.Epoch}.Name()).Err())

	moved := f.publish(topology.SetAddr(before, "c1", f.servers["c2"].Addr(), topology.SentinelRecord{}))
	p, err := c.Admit(ctxb, "c1", moved.Epoch, NoOrder)
	if err != nil || p.RunID != f.runID("c2") {
		t.Fatalf("%+v, %v", p, err)
	}
	if m, _, err := readMarker(ctxb, f.db["c1"]); err != nil || m.Epoch != moved.Epoch {
		t.Errorf("the former process has the marker %v, %v", m, err)
	}
	if list := f.db["c1"].ClientList(ctxb).Val(); strings.Contains(list, ":a2") {
		t.Errorf("the lagging sidecar is still connected: %s", list)
	}
}
