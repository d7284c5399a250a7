package proxy

import (
	"errors"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// A key with a hash tag is routed as its tag is, also when no server owns anything.
func TestRouteGoesByTheHashTag(t *testing.T) {
	w := newWorkerForTest(t)
	for key, hashed := range map[string]string{
		"k": "k", "{k}": "k", "a{k}b": "k", "{k}{l}": "k", "{}k": "{}k", "{k": "{k", "": "",
	} {
		to := w.route([]byte(key))
		if want := w.hasher.Vnode([]byte(hashed)); to.vnode != want {
			t.Errorf("%q is in vnode %d, want %d", key, to.vnode, want)
		}
		if _, err := w.owner(to, 2); !errors.Is(err, errNoTopology) {
			t.Errorf("%q without a topology: %v", key, err)
		}
	}
}

// A route leads to the former owner until the keys are handed, and knows the final owner from the start.
func TestRouteFollowsAHandOver(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	key := m.keyOn("c1", 0)
	type seen struct {
		server, final string
		inHandover    bool
	}
	becomes := func(when string, want seen) {
		t.Helper()
		rig.Await(t, when, func() bool {
			for _, got := range onLoops(m.server, func(w *worker) seen {
				w.turn()
				to, caches := w.route([]byte(key)), w.routes.topology.Caches
				return seen{caches[to.server].Name, caches[w.finalOwner(to)].Name, w.change.handoverOf(to) != nil}
			}) {
				if got != want {
					return false
				}
			}
			return true
		})
	}
	becomes("before the change", seen{"c1", "c1", false})
	m.drain("c1")
	becomes("while it is open", seen{"c1", "c2", true})
	m.step(topology.Held)
	m.rollCall(topology.Handed)
	becomes("while it is held", seen{"c1", "c2", true})
	m.step(topology.Handed)
	becomes("when it is handed", seen{"c2", "c2", true})
	m.follow(topology.Finish(m.holder.Current(), []topology.Handover{m.h}, true))
	becomes("when it is finished", seen{"c2", "c2", false})
}
