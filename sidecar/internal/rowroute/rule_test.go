package rowroute

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ringside/cache"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const viewTTL = time.Second

var asked = time.Unix(1_000_000, 0)

// drain is a ring change: at epoch 1 the servers c1 and c2 share the rows, and at epoch 2 c2 has them all.
type drain struct {
	before, after   *topology.Topology
	held            *topology.Holder
	moving, staying keyspace.Key
}

func newDrain(t *testing.T) *drain {
	t.Helper()
	before, err := topology.Bootstrap([]topology.Cache{
		{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1}, {Name: "c2", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
	}, []topology.Shard{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	after, err := topology.DrainCache(before, "c1")
	if err != nil {
		t.Fatal(err)
	}
	d := &drain{before: before, after: after, held: &topology.Holder{}}
	d.held.Publish(before)
	d.held.Publish(after)
	for v := uint16(0); d.moving.Text == nil || d.staying.Text == nil; v++ {
		k := keyspace.Key{Text: fmt.Append(nil, "user:", v), ShardKey: fmt.Append(nil, v), CacheVnode: v, ShardVnode: v}
		if before.Caches[before.CacheOf(v)].Name == "c1" {
			d.moving = k
		} else {
			d.staying = k
		}
	}
	return d
}

func confirmed(v shard.View, withheld *shard.Withheld) *shard.Confirmation {
	c := &shard.Confirmation{}
	c.Confirm(v, asked, withheld)
	return c
}

var (
	first     = shard.View{Epoch: 1, Phase: shard.Done}
	preparing = shard.View{Epoch: 2, Phase: shard.Preparing, From: 1}
	active    = shard.View{Epoch: 2, Phase: shard.Active, From: 1}
	done      = shard.View{Epoch: 2, Phase: shard.Done, From: 1}
	later     = shard.View{Epoch: 3, Phase: shard.Done, From: 2}
)

// Guards P3, for the event loops' packed index and the row service's plain one alike.
func TestWhichCopyIsServed(t *testing.T) {
	d := newDrain(t)
	mentioned := &shard.Confirmation{}
	mentioned.Learn(done)
	pending := shard.Withhold([]uint16{d.moving.CacheVnode})
	const expired = viewTTL + 1
	for _, test := range []struct {
		name         string
		confirmation *shard.Confirmation
		key          keyspace.Key
		age          time.Duration
		unconfirmed  bool
		server       string // empty: the cache must not be used
	}{
		{"the shard is at the earlier topology", confirmed(first, nil), d.moving, 0, false, "c1"},
		{"preparing", confirmed(preparing, nil), d.moving, 0, false, "c1"},
		{"active", confirmed(active, nil), d.moving, 0, false, "c2"},
		{"done", confirmed(done, nil), d.moving, viewTTL, false, "c2"},
		{"the shard is ahead", confirmed(later, nil), d.staying, 0, true, ""},
		{"the former copy is unknown", confirmed(shard.View{Epoch: 2, Phase: shard.Preparing}, nil), d.moving, 0, true, ""},
		{"never heard", &shard.Confirmation{}, d.staying, 0, true, ""},
		{"a view without a confirmation", mentioned, d.staying, 0, true, ""},
		{"a pending invalidation", confirmed(done, pending), d.moving, 0, true, ""},
		{"another row's pending invalidation", confirmed(done, pending), d.staying, 0, false, "c2"},
		{"expired", confirmed(done, nil), d.staying, expired, false, ""},
		{"expired, and served", confirmed(first, nil), d.staying, expired, true, "c2"},
		{"expired, and the copy is about to be given up", confirmed(first, nil), d.moving, expired, true, ""},
	} {
		rule := Rule{Topologies: d.held, ViewTTL: viewTTL, ServeUnconfirmed: test.unconfirmed}
		var places [2]Place
		for i, index := range []Index{{Topology: d.after}, Pack(d.after)} {
			server := ""
			if rule.Locate(index, test.confirmation, &test.key, asked.Add(test.age), &places[i]) {
				server = places[i].Server().Name
			}
			if server != test.server {
				t.Errorf("%s, index %d: served from %q, want %q", test.name, i, server, test.server)
			}
		}
		if places[0] != places[1] {
			t.Errorf("%s: the plain index gives %+v, the packed one %+v", test.name, places[0], places[1])
		}
	}
}

// Guards P3: an entry counts only while the shard's view still names its place.
func TestAnEntryIsRecheckedWhenItArrives(t *testing.T) {
	d := newDrain(t)
	rule := Rule{Topologies: d.held, ViewTTL: viewTTL}
	for _, test := range []struct {
		key         keyspace.Key
		asked, then shard.View
		want        bool
	}{
		{d.moving, preparing, preparing, true},
		{d.moving, first, preparing, true},
		{d.moving, preparing, active, false},
		{d.moving, first, done, false},
		{d.moving, active, done, true},
		{d.staying, first, done, true},
		{d.staying, done, later, false},
		{d.staying, done, shard.View{}, false},
	} {
		c := confirmed(test.asked, nil)
		var p Place
		if !rule.Locate(Index{Topology: d.after}, c, &test.key, asked, &p) {
			t.Fatalf("%s is not served at %v", test.key.Text, test.asked)
		}
		if c.Forget(); test.then != (shard.View{}) {
			c.Confirm(test.then, asked, nil)
		}
		if got := rule.Recheck(d.after, &p.Target); got != test.want {
			t.Errorf("%s, asked for at %v, arrived at %v: %v", test.key.Text, test.asked, test.then, got)
		}
	}
}

// Guards P3: a reader fills only an entry that writers delete under the view of its load.
func TestWhichEntryMayBeFilled(t *testing.T) {
	d := newDrain(t)
	rule := Rule{Topologies: d.held, ViewTTL: viewTTL}
	for _, test := range []struct {
		located, loaded shard.View
		want            bool
	}{
		{first, first, true},
		{first, active, true},
		{first, done, false},
		{preparing, active, true},
		{preparing, done, false},
		{active, done, true},
		{done, later, false},
	} {
		var p Place
		rule.Locate(Index{Topology: d.after}, confirmed(test.located, nil), &d.moving, asked, &p)
		by := d.held.At(test.loaded.Epoch)
		if got := MayFill(&p, Ref(p.By, p.Copy, &d.moving), &d.moving, by, test.loaded); got != test.want {
			t.Errorf("located at %v, loaded at %v: %v", test.located, test.loaded, got)
		}
		if MayFill(&p, Uncached(d.after, &d.moving), &d.moving, by, test.loaded) {
			t.Errorf("located at %v, loaded at %v: an uncached row may be filled", test.located, test.loaded)
		}
	}
}

// Guards P3: the entries before and after a freeze are deleted, except on a server that is lost.
func TestWhichEntriesOfAFrozenRowAreDeleted(t *testing.T) {
	d := newDrain(t)
	flushed, err := topology.RaiseFlush(d.before, d.before.Shards[d.before.ShardOf(d.moving.ShardKey, d.moving.ShardVnode)].Name)
	if err != nil {
		t.Fatal(err)
	}
	lost, err := topology.MarkDown(d.before, []string{"c1"})
	if err != nil {
		t.Fatal(err)
	}
	entry := func(by *topology.Topology) cache.Ref {
		view := shard.View{Epoch: by.Epoch, Phase: shard.Done}
		return Ref(by, by.ReadCopy(view, d.moving.CacheVnode, d.moving.ShardVnode), &d.moving)
	}
	for name, test := range map[string]struct {
		before, t *topology.Topology
		want      []cache.Ref
	}{
		"a flush":                         {d.before, flushed, []cache.Ref{entry(d.before), entry(flushed)}},
		"a lost server":                   {d.before, lost, []cache.Ref{entry(lost)}},
		"the earlier topology is unknown": {nil, flushed, []cache.Ref{entry(flushed)}},
	} {
		if got := Frozen(test.before, test.t, &d.moving); !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}

func TestTheRuleAllocatesNothing(t *testing.T) {
	d := newDrain(t)
	rule, index := Rule{Topologies: d.held, ViewTTL: viewTTL}, Pack(d.after)
	for _, view := range []shard.View{first, preparing, done} {
		c := confirmed(view, nil)
		var p Place
		allocations := testing.AllocsPerRun(100, func() {
			if !rule.Locate(index, c, &d.moving, asked, &p) || !rule.Recheck(d.after, &p.Target) {
				t.Fatalf("not served at %v", view)
			}
		})
		if allocations != 0 {
			t.Errorf("%v allocations at %v", allocations, view)
		}
	}
}
