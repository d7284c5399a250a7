package membership

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

const ourID, otherID = "0123456789abcdef", "fedcba9876543210"

// The decoder of 46e1ff9 ignores what follows the admin address, so it reads any meta that begins with its own bytes.
func TestMetaExtendsTheReleasedLayout(t *testing.T) {
	const released = "\x01\x01b\x00\x00\x00\x00\x00\x00\x00\x05\x01v\x01r\x01a"
	old := Meta{Boot: "b", Started: time.UnixMilli(5), Version: "v", Redis: "r", Admin: "a"}
	m := old
	m.Cluster, m.Format, m.NewestFormat = ourID, 2, 3
	b, err := m.encode()
	if err != nil || !bytes.HasPrefix(b, []byte(released)) || decodeMeta(b) != m {
		t.Fatalf("%q, %v", b, err)
	}
	withoutDigest, digestAt := m, len(b)-3
	m.Keyspaces = otherID
	withoutRevision := m
	m.Revision = 1
	withoutSQL := m
	m.SQL = true
	if b, err = m.encode(); err != nil || !bytes.HasPrefix(b, []byte(released)) || decodeMeta(b) != m {
		t.Fatalf("%q, %v", b, err)
	}
	for n := len(released); n < len(b); n++ {
		want := old
		if n == len(b)-1 {
			want = withoutSQL
		} else if n == len(b)-2 {
			want = withoutRevision
		} else if n >= digestAt {
			want = withoutDigest
		}
		if got := decodeMeta(b[:n]); got != want {
			t.Errorf("of %d bytes: %+v", n, got)
		}
	}

	m.Version, m.Redis = strings.Repeat("v", maxMetaField), strings.Repeat("r", maxMetaField)
	m.Admin = strings.Repeat("a", 256-(len(released)-3)-2*maxMetaField)
	if b, err := m.encode(); err != nil || decodeMeta(b) != m {
		t.Errorf("the longest meta of the release: %v", err)
	}
	m.Cluster += "0"
	if _, err := m.encode(); err == nil {
		t.Error("a cluster id of 17 bytes was encoded")
	}
}

func TestSetClusterReachesPeers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := prepare(t, "a1", func(_ *node, c *Config) { c.Meta.NewestFormat = 3 })
		shows := func(n *node, id string, format uint8) bool {
			m, _ := n.member("a1")
			return m.State == Alive && m.Meta.Cluster == id && m.Meta.Format == format && m.Meta.NewestFormat == 3
		}
		a.SetCluster("", 1)
		if !shows(a, "", 1) {
			t.Fatalf("before Run: %+v", a.Members())
		}
		<-a.run().Ready()
		b := start(t, "a2", seeds(a.Addr()))
		rig.Await(t, "the meta set before Run is seen", func() bool { return shows(b, "", 1) })
		for format := range uint8(200) {
			a.SetCluster(ourID, format)
			if !shows(a, ourID, format) {
				t.Fatalf("after format %d: %+v", format, a.Members())
			}
		}
		rig.Await(t, "the last meta is seen", func() bool { return shows(b, ourID, 199) })
	})
}

func TestTheDigestOfTheKeyspacesReachesPeers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := start(t, "a1", func(_ *node, c *Config) { c.Meta.Keyspaces = ourID })
		b := start(t, "a2", seeds(a.Addr()))
		shows := func(digest string) func() bool {
			return func() bool {
				m, _ := b.member("a1")
				return m.State == Alive && m.Meta.Keyspaces == digest
			}
		}
		rig.Await(t, "the first digest is seen", shows(ourID))
		a.SetKeyspacesDigest(otherID)
		rig.Await(t, "the changed digest is seen", shows(otherID))
	})
}
