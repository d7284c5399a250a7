package handover

import (
	"errors"
	"strings"
	"testing"

	"ringside/cache"
	"ringside/sidecar/topology"
)

func TestWhatBecomesOfACandidate(t *testing.T) {
	const used, emptied = "used", "emptied"
	for _, test := range []struct {
		name string
		c    candidate
		want string // or words of the refusal
	}{
		{"a disposable one was restarted", candidate{owner: ours, keys: 5}, emptied},
		{"a kept one was restarted", candidate{owner: ours, keys: 5, keep: true}, used},
		{"the same process is back, and nobody has served its share", candidate{owner: ours, keys: 5, known: true}, used},
		{"others have served it", candidate{owner: ours, keys: 5, known: true, superseded: true, joining: true}, emptied},
		{"and it has evicted its marker", candidate{keys: 5, known: true, superseded: true, joining: true}, emptied},
		{"and it keeps by now", candidate{owner: ours, keys: 5, superseded: true, joining: true, keep: true}, "--plain-keys disposable"},
		{"and it keeps, but has nothing", candidate{owner: ours, superseded: true, joining: true, keep: true}, used},
		{"it was restarted without its data", candidate{}, used},

		{"a stranger at the address", candidate{keys: 5, keep: true}, "no marker of this cluster"},
		{"and the share is about to go to others", candidate{keys: 5}, "--adopt keeps them"},
		{"a stranger where one was given up", candidate{keys: 5, superseded: true, joining: true}, "not this cluster's"},
		{"another server's data", candidate{owner: otherName, keys: 5, keep: true, marker: topology.Marker{Server: "c9"}}, "of cache server c9"},
		{"a server that was replaced", candidate{owner: ours, keys: 5, known: true, replaced: true}, "was replaced"},
		{"another cluster's, even empty", candidate{owner: foreign}, "cache claim c1"},

		{"met for the first time, with keys", candidate{keys: 5, first: true, keep: true}, used},
		{"likewise, and called disposable", candidate{keys: 5, first: true}, used},
		{"added, and filled meanwhile", candidate{keys: 5, first: true, joining: true}, "joins empty"},
		{"added again with what it had", candidate{owner: ours, keys: 5, first: true, joining: true}, "joins empty"},

		{"added with --flush", candidate{keys: 5, first: true, joining: true, order: OrderFlush}, emptied},
		{"of a cluster that is gone, with --flush", candidate{owner: foreign, first: true, joining: true, order: OrderFlush}, emptied},
		{"of a cluster that lives, with --flush", candidate{owner: foreignLive, first: true, joining: true, order: OrderFlush}, "whose sidecars use it"},
		{"added with --adopt", candidate{keys: 5, first: true, joining: true, shareless: true, order: OrderClaim}, used},
		{"and looked at again", candidate{owner: ours, keys: 5, first: true, joining: true, shareless: true, marker: topology.Marker{Found: true}}, used},
		{"added with weight 0, and filled meanwhile", candidate{keys: 5, first: true, joining: true, shareless: true}, "joins empty"},
		{"a stranger is claimed", candidate{keys: 5, order: OrderClaim}, used},
		{"a disposable one is claimed", candidate{owner: ours, keys: 5, order: OrderClaim}, used},
		{"one of a cluster that lives is claimed", candidate{owner: foreignLive, order: OrderClaim}, "whose sidecars use it"},
		{"outdated keys are claimed", candidate{owner: ours, keys: 5, superseded: true, joining: true, order: OrderClaim}, "outdated"},
	} {
		test.c.name = "c1"
		act, err := test.c.decide()
		got := map[action]string{useAsItIs: used, useEmptied: emptied}[act]
		if rejected, ok := errors.AsType[*RejectedError](err); ok && test.want != used && test.want != emptied {
			got = rejected.Reason
		} else if err != nil {
			got = "refused"
		}
		if !strings.Contains(got, test.want) || got == "refused" {
			t.Errorf("%s: %s, %v; want %q", test.name, got, err, test.want)
		}
		if uncounted := test.c; !uncounted.needsCount() {
			uncounted.keys = 0
			if same, sameErr := uncounted.decide(); same != act || (sameErr == nil) != (err == nil) {
				t.Errorf("%s: the number of keys matters, and they are not counted", test.name)
			}
		}
	}
}

func TestWhichProcessWasReplaced(t *testing.T) {
	for _, test := range []struct {
		name   string
		server topology.Cache
		ready  string // the record on process q
		want   bool
	}{
		{"it was used before", topology.Cache{RunID: "p", Gen: 6}, "4 q", true},
		{"it was made ready in the same epoch", topology.Cache{RunID: "p", Gen: 6}, "5 q", false},
		{"likewise, and the generation was raised since", topology.Cache{RunID: "p", Gen: 9, Taken: 6}, "5 q", false},
		{"it was made ready later", topology.Cache{RunID: "p", Gen: 6}, "6 q", false},
		{"it has the record of a former process", topology.Cache{RunID: "p", Gen: 6}, "4 o", false},
		{"it has no record", topology.Cache{RunID: "p", Gen: 6}, "", false},
		{"it is in use", topology.Cache{RunID: "q", Gen: 6}, "4 q", false},
		{"none is in use", topology.Cache{Gen: 6}, "4 q", false},
	} {
		if got := wasReplaced(&test.server, "q", records{ready: test.ready}); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

func TestWhoseAServerIs(t *testing.T) {
	old := topology.Identity{Format: topology.Format1}
	born := topology.Identity{Format: topology.Format2, ID: "a"}
	upgraded := topology.Identity{Format: topology.Format2, ID: "a", Upgraded: 9}
	user := func(cluster string) []cache.Onlooker { return []cache.Onlooker{{Cluster: cluster, Uses: true}} }
	for _, test := range []struct {
		cluster   topology.Identity
		marker    string
		onlookers []cache.Onlooker
		want      ownership
	}{
		{born, "", nil, unmarked},
		{born, "3 id=a as=c1 of=x", user("b"), ours},
		{born, "3 id=a as=c2 of=x", nil, otherName},
		{born, "3 id=b as=c1 of=x", nil, foreign},
		{born, "3 id=b as=c1 of=x", user("b"), foreignLive},
		{born, "3", nil, foreign},
		{born, "", user(cache.NoID), foreignLive},
		{born, "", user("a"), unmarked},
		{born, "", []cache.Onlooker{{Cluster: "b"}}, unmarked},
		{upgraded, "8", nil, ours},
		{upgraded, "9", nil, foreign},
		{old, "3", user(cache.NoID), ours},
		{old, "", user(cache.NoID), unmarked},
		{old, "3 id=b as=c1 of=x", nil, foreign},
	} {
		m, err := topology.ParseMarker(test.marker)
		if got := ownershipOf(test.cluster, "c1", m, test.onlookers); err != nil || got != test.want {
			t.Errorf("%+v: %d, %v", test, got, err)
		}
	}
}
