package topology

import (
	"bytes"
	"reflect"
	"testing"
)

// Older builds read the leading fields that they know, so the id must come after one that they do not.
func TestEachFormatShutsOutOlderBuilds(t *testing.T) {
	before, err := FoundAs(Identity{Format: Format2, ID: "ab"}, []Cache{{Name: "c1", Addr: "x:1", Weight: 1}}, nil, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	after, err := Upgrade(before, "another", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	third := must(t)(FoundAs(Identity{Format: Format3, ID: "ab"}, []Cache{{Name: "c1", Addr: "x:1", Weight: 1}}, nil, nil, false))
	for start, top := range map[string]*Topology{
		`{"epoch":1,"format":2,"id":"ab","params"`:                                                                                   before,
		`{"epoch":1,"format":3,"needs_a_build_that_knows_format_3":true,"id":"ab","params"`:                                          third,
		`{"epoch":2,"format":4,"needs_a_build_that_knows_format_4":true,"needs_a_build_that_knows_format_3":true,"id":"ab","params"`: after,
	} {
		if !bytes.HasPrefix(top.JSON(), []byte(start)) {
			t.Errorf("got %.90s, want %s", top.JSON(), start)
		}
		if id, err := Identify(top.Encode()); err != nil || id != top.Identity() {
			t.Errorf("%+v is identified as %+v, %v", top.Identity(), id, err)
		}
		if back, err := Decode(top.Encode()); err != nil || back.Digest() != top.Digest() {
			t.Errorf("format %d does not come back: %v", top.Format(), err)
		}
	}
}

func TestMarkerNamesItsFormat(t *testing.T) {
	base := Marker{Epoch: 3, Steps: map[uint64]Step{}, Cluster: "ab", Server: "c1", Scope: "catalog"}
	for _, test := range []struct {
		marker Marker
		text   string
		format int
	}{
		{base.Raised(Format2), "3 id=ab as=c1 of=catalog", Format2},
		{base.Raised(Format3), "3 id=ab+format3 as=c1 of=catalog+format3", Format3},
		{base.Raised(Format3).Raised(Format2), "3 id=ab+format3 as=c1 of=catalog+format3", Format3},
		{base.Raised(NewestFormat).Raised(Format3), "3 id=ab-format4 as=c1 of=catalog-format4", NewestFormat},
	} {
		m, err := ParseMarker(test.text)
		if err != nil || !reflect.DeepEqual(m, test.marker) || m.String() != test.text || m.Identity().Format != test.format {
			t.Errorf("%q is read as %+v, %v", test.text, m, err)
		}
	}
	if m, err := ParseMarker("3 id=ab-format99 as=c1 of=catalog-format99"); err != nil || m.Of(base.Identity()) {
		t.Errorf("a marker of a later format is read as %+v, %v", m, err)
	}
	for _, broken := range []string{"3 id=ab+format", "3 id=ab+format2", "3 id=+format3", "3 id=-format4"} {
		if _, err := ParseMarker(broken); err == nil {
			t.Errorf("%q is accepted", broken)
		}
	}
}
