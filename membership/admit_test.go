package membership

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"ringside/internal/rig"
)

// picky is a node that admits only peers with its own cluster id. These tests guard invariant I6.
type picky struct {
	*node
	id atomic.Pointer[string]
}

func preparePicky(t *testing.T, name, id string, opts ...option) *picky {
	p := &picky{node: prepare(t, name, opts...)}
	p.cb.Admit = func(peer Meta) error {
		if peer.Cluster != *p.id.Load() {
			return fmt.Errorf("it is of cluster %q", peer.Cluster)
		}
		return nil
	}
	p.become(id)
	return p
}

func startPicky(t *testing.T, name, id string, opts ...option) *picky {
	t.Helper()
	return preparePicky(t, name, id, opts...).listen()
}

func (p *picky) listen() *picky {
	p.t.Helper()
	select {
	case <-p.run().Ready():
	case <-p.ended:
		p.t.Fatalf("%s: Run ended: %v", p.name, p.err)
	}
	return p
}

func (p *picky) become(id string) {
	p.id.Store(&id)
	p.SetCluster(id, 2)
}

func (p *picky) refuses(other *picky) bool {
	return slices.ContainsFunc(p.Refused(), func(r Refusal) bool { return r.Name == other.name && r.Addr == other.Addr() })
}

// converge waits until every node sees every other alive, at its address, with its boot id and cluster id.
func converge(t *testing.T, nodes ...*picky) {
	t.Helper()
	for _, n := range nodes {
		for _, o := range nodes {
			rig.Await(t, n.name+" admits "+o.name, func() bool {
				m, ok := n.member(o.name)
				same := m.Addr == o.Addr() && m.Meta.Boot == o.cfg.Meta.Boot && m.Meta.Cluster == *o.id.Load()
				return ok && m.State == Alive && same && !n.refuses(o)
			})
		}
	}
}

func atAddressOf(n *picky) option {
	return func(_ *node, c *Config) { c.BindPort = int(netip.MustParseAddrPort(n.Addr()).Port()) }
}

func TestForeignSidecarIsRefusedUntilItChanges(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := startPicky(t, "a1", ourID)
		a.has([]byte("ours"), Hint{Epoch: 1})
		b := preparePicky(t, "b1", otherID, seeds(a.Addr()))
		b.has([]byte("theirs"), Hint{Epoch: 9})
		b.SetVotes([]string{"c1"})
		b.listen()
		rig.Await(t, "each refuses the other", func() bool { return a.refuses(b) && b.refuses(a) })
		rig.Await(t, "a warning", func() bool {
			return strings.Contains(a.logs.String(), `level=WARN msg="a sidecar is refused"`)
		})
		if want := []Refusal{{"b1", b.Addr(), `it is of cluster "` + otherID + `"`}}; !slices.Equal(a.Refused(), want) {
			t.Errorf("refused %v", a.Refused())
		}
		if len(a.Members()) != 1 || len(b.Members()) != 1 || a.gotAny() != nil || b.gotAny() != nil {
			t.Fatalf("members %+v and %+v, topologies %q and %q", a.Members(), b.Members(), a.gotAny(), b.gotAny())
		}
		b.become(ourID)
		converge(t, a, b)
		rig.Await(t, "the topology arrives", func() bool { return string(a.got("b1")) == "theirs" })
	})
}

// A released sidecar admits everything: it takes us for a member, and sends us its records, requests and topology.
func TestSidecarThatAdmitsAllHasNoEffect(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := startPicky(t, "a1", ourID)
		a.has([]byte("ours"), Hint{Epoch: 1})
		old := start(t, "old", seeds(a.Addr()))
		old.has([]byte("theirs"), Hint{Epoch: 9})
		old.SetVotes([]string{"c1"})
		rig.Await(t, "its topology and its request have come", func() bool {
			old.Request("a1")
			a.Gossip.mu.Lock()
			defer a.Gossip.mu.Unlock()
			return a.askedEarly["old"] && testutil.ToFloat64(a.met.dropped.WithLabelValues("not_admitted")) > 0
		})
		if len(a.Members()) != 1 || a.gotAny() != nil || a.hintOf("old") != (Hint{}) || a.votesChanged() != 0 {
			t.Errorf("members %+v, topology %q, hint %v", a.Members(), a.gotAny(), a.hintOf("old"))
		}
		if got := old.gotAny(); got != nil {
			t.Errorf("it was sent %q", got)
		}
	})
}

func TestUpgradeDropsNoMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		begin := func(name string, opts ...option) *picky {
			p := preparePicky(t, name, "", opts...)
			p.grace = time.Hour                                            // the refusal must last until the test ends it
			p.tune = func(c *memberlist.Config) { c.SuspicionMult = 1000 } // and so must the suspicion
			return p.listen()
		}
		a := begin("a1")
		b, c := begin("a2", seeds(a.Addr())), begin("a3", seeds(a.Addr()))
		converge(t, a, b, c)
		before, _ := b.member("a1")

		a.become(ourID)
		rig.Await(t, "each kind refuses the other", func() bool {
			return a.refuses(b) && a.refuses(c) && b.refuses(a) && c.refuses(a)
		})
		a.has([]byte("upgraded"), Hint{Epoch: 2})
		a.SetVotes([]string{"c1"})
		// A suspicion that comes up meanwhile is refuted by a message with the refused meta.
		split([]*node{a.node}, []*node{b.node, c.node})
		rig.Await(t, "a1 is suspected", func() bool {
			return strings.Contains(b.logs.String()+c.logs.String(), "Suspect a1 has failed")
		})
		mend([]*node{a.node, b.node, c.node})
		rig.Await(t, "a1 has refuted that, and its record has come", func() bool {
			b.Gossip.mu.Lock()
			defer b.Gossip.mu.Unlock()
			return strings.Contains(a.logs.String(), "Refuting a suspect") && b.tab.members["a1"].other.VotesSeq != 0
		})
		if m, _ := b.member("a1"); m.State != Alive || m.Votes != nil || m.Hint != (Hint{}) || b.gotAny() != nil {
			t.Errorf("while refused: %+v, topology %q", m, b.gotAny())
		}

		b.become(ourID)
		c.become(ourID)
		converge(t, a, b, c)
		rig.Await(t, "what a1 said meanwhile counts", func() bool {
			m, _ := b.member("a1")
			return slices.Equal(m.Votes, []string{"c1"}) && string(b.got("a1")) == "upgraded"
		})
		if after, _ := b.member("a1"); !after.Since.Equal(before.Since) {
			t.Errorf("a1 was not alive all the time: %+v", after)
		}
	})
}

func TestLastingRefusalExpelsAndHeals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := startPicky(t, "a1", "")
		b := startPicky(t, "a2", "", seeds(a.Addr()))
		converge(t, a, b)
		a.become(ourID)
		rig.Within(t, refusalGrace+rig.Limit, "a2 is given up, by memberlist too", func() bool {
			return a.sees("a2", Dead) && a.ml.Load().NumMembers() == 1
		})
		b.become(ourID)
		converge(t, a, b)
	})
}

// The peers remember a former life whose meta the new one refuses. The new one must outbid it nevertheless.
func TestRestartIntoTheNewFormat(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := startPicky(t, "a1", "")
		b := startPicky(t, "a2", "", seeds(a.Addr()))
		converge(t, a, b)
		b.crash()
		a.become(ourID)
		converge(t, a, startPicky(t, "a2", ourID, seeds(a.Addr()), atAddressOf(b)))
	})
}

func TestForeignSidecarInPlaceOfADeadMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := startPicky(t, "a1", ourID)
		b, c := startPicky(t, "a2", ourID, seeds(a.Addr())), startPicky(t, "a3", ourID, seeds(a.Addr()))
		converge(t, a, b, c)
		c.crash()
		foreign := startPicky(t, "a3", otherID, atAddressOf(c))
		rig.Await(t, "a3 is dead", func() bool { return a.sees("a3", Dead) && b.sees("a3", Dead) })
		if m, _ := a.member("a3"); m.Meta.Boot != c.cfg.Meta.Boot {
			t.Errorf("the foreign sidecar is listed: %+v", m)
		}
		converge(t, a, b, startPicky(t, "a3", ourID, seeds(a.Addr())))
		if len(foreign.Members()) != 1 {
			t.Errorf("the foreign sidecar has members: %+v", foreign.Members())
		}
	})
}

func TestForeignSidecarDoesNotTakeOurName(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		foreign := startPicky(t, "a1", otherID)
		a := startPicky(t, "a1", ourID, seeds(foreign.Addr()))
		rig.Await(t, "each refuses the other", func() bool { return a.refuses(foreign) && foreign.refuses(a) })
		if n := testutil.ToFloat64(a.met.conflicts); n != 0 {
			t.Errorf("%v name conflicts", n)
		}

		// A peer remembers our former life at the address where the foreign sidecar answers pings now.
		former, _ := Meta{Boot: "former", Cluster: ourID}.encode()
		at := netip.MustParseAddrPort(foreign.Addr())
		delegate{a.Gossip}.NotifyConflict(&memberlist.Node{Name: "a1"},
			&memberlist.Node{Name: "a1", Addr: at.Addr().AsSlice(), Port: at.Port(), Meta: former})
		rig.Await(t, "the claim is dismissed", func() bool {
			select {
			case <-a.ended:
				t.Fatalf("Run ended: %v", a.err)
			default:
			}
			return strings.Contains(a.logs.String(), "waiting for the others to forget it")
		})
	})
}

func TestAdmittedSidecarStillTakesOurName(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		first := startPicky(t, "a1", ourID, func(_ *node, c *Config) { c.Meta.Started = time.Now().Add(-time.Hour) })
		second := startPicky(t, "a1", ourID, seeds(first.Addr()))
		select {
		case <-second.ended:
		case <-time.After(time.Minute):
			t.Fatal("the second one of the name stays")
		}
		if !errors.Is(second.err, ErrNameTaken) {
			t.Fatalf("Run returned %v", second.err)
		}
	})
}

// What the delegates answer about a member of ours and about another cluster's sidecar of the same name.
func TestDelegatesTellNamesakesApart(t *testing.T) {
	t.Parallel()
	p := preparePicky(t, "a1", ourID)
	d := delegate{p.Gossip}
	node := func(boot, id string, port uint16) *memberlist.Node {
		meta, _ := Meta{Boot: boot, Cluster: id}.encode()
		return &memberlist.Node{Name: "a2", Addr: net.IPv4(127, 0, 0, 1), Port: port, Meta: meta}
	}
	d.NotifyJoin(node("ours", ourID, 1))
	if err := d.NotifyAlive(node("ours", otherID, 1)); err != nil {
		t.Errorf("a member cannot refute a suspicion: %v", err)
	}
	foreign := node("theirs", otherID, 2)
	if d.NotifyAlive(foreign) == nil || d.NotifyMerge([]*memberlist.Node{foreign}) == nil {
		t.Error("the namesake's alive message or join passes")
	}
	from := record{Name: "a2", Boot: "theirs", Seq: 1}
	if p.heeds(kindRequest, from) || p.heeds(kindTopology, from) {
		t.Error("the namesake is heeded")
	}
	from.Boot = "ours"
	if !p.heeds(kindRequest, from) || !p.heeds(kindTopology, from) || !p.maySend("a2") {
		t.Error("the member is not heeded")
	}
	p.become(otherID)
	if p.heeds(kindTopology, from) || p.maySend("a2") {
		t.Error("a changed answer of Admit does not count at once")
	}
}

func TestRefusalsAreBoundedAndExpire(t *testing.T) {
	r := refusals{}
	for i := range 2 * maxRefusals {
		r.add(peerKey{name: fmt.Sprintf("%04d", i)}, errors.New("no"), after(time.Duration(i)))
	}
	if got := r.list(after(refusalLife)); len(got) != maxRefusals || got[0].Name != fmt.Sprintf("%04d", maxRefusals) {
		t.Errorf("%d entries, from %v", len(got), got[0])
	}
	if got := r.list(after(refusalLife + time.Second)); len(got) != 0 {
		t.Errorf("%d entries have not expired", len(got))
	}
}
