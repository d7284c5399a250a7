package topology

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// walk applies random changes to a topology, and tracks where the keys of its databases really are.
type walk struct {
	t   *testing.T
	rnd *rand.Rand
	top *Topology
	// keysOn is the server that has each unit before the hand-overs of top have ended. Units from 1 are the databases;
	// unit 0 is one vnode of database 0.
	keysOn [3]string
	steps  []string
}

const walkVnode = 7

// ends returns the server that unit n is assigned to, and the index of the hand-over that moves it, or -1.
func ends(t *Topology, n int) (server string, handover int) {
	if n == 0 {
		return t.plainOwnerName(walkVnode), t.HandoverOf(walkVnode)
	}
	return serverOf(t, n), t.DatabaseHandover(n)
}

func (w *walk) failf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\nafter %s\nservers %+v\ndatabases %+v\nhand-overs %+v", fmt.Sprintf(format, args...),
		strings.Join(w.steps, "; "), w.top.Caches, w.top.content.Databases, w.top.Handovers)
}

// change picks a change that an operator, the reconciler or the drivers might commit.
func (w *walk) change() (what string, next *Topology, err error) {
	t, n := w.top, w.rnd.IntN(len(w.keysOn))
	c := &t.Caches[w.rnd.IntN(len(t.Caches))]
	process := map[string]Process{c.Name: {RunID: fmt.Sprint("r", t.Epoch, c.Name)}}
	do := func(verb string, change func() (*Topology, error)) {
		what = fmt.Sprint(verb, " ", c.Name, " ", n)
		next, err = change()
	}
	switch pick := w.rnd.IntN(24); {
	case pick < 4:
		do("move", func() (*Topology, error) { return t.MoveDatabase(n, c.Name) })
	case pick == 4:
		do("spread", t.SpreadDatabase0)
	case pick == 5:
		do("drain", func() (*Topology, error) { return DrainCache(t, c.Name) })
	case pick == 6:
		do("weigh", func() (*Topology, error) { return WeighCache(t, c.Name, uint32(n)) })
	case pick == 7:
		do("remove", func() (*Topology, error) { return RemoveCache(t, c.Name) })
	case pick == 8 && t.othersServe(c.Name) == nil && len(t.Caches) > 3:
		do("lose", func() (*Topology, error) { return LoseCache(t, c.Name) })
	case pick == 9:
		name := fmt.Sprint("n", t.Epoch)
		do("add", func() (*Topology, error) { return AddCache(t, Cache{Name: name, Addr: name, Weight: 1}) })
	case pick < 12:
		do("cancel", func() (*Topology, error) { return Cancel(t) })
	case pick < 14:
		do("down", func() (*Topology, error) { return MarkDown(t, []string{c.Name}) })
	case pick < 19 && t.InUse(c) && (!c.present() || n == 0):
		do("readmit", func() (*Topology, error) { return Readmit(t, process) })
	case pick < 19 && c.State == Joining:
		do("join", func() (*Topology, error) { return Join(t, process) })
	case pick < 19:
		do("rejoin", func() (*Topology, error) { return Rejoin(t, []string{c.Name}) })
	default:
		return w.conclude()
	}
	return what, next, err
}

func (w *walk) conclude() (string, *Topology, error) {
	var ended []Outcome
	for i, h := range w.top.Handovers {
		if !w.top.Ending() && w.rnd.IntN(4) == 0 {
			continue
		}
		o := Outcome{Handover: h, Cancelled: w.rnd.IntN(3) == 0}
		ended = append(ended, o)
		for n := range w.keysOn {
			if server, by := ends(w.top, n); by == i && !o.Cancelled {
				w.keysOn[n] = server
			}
		}
	}
	next, err := Conclude(w.top, ended, true)
	return fmt.Sprint("conclude ", ended), next, err
}

func (w *walk) step() {
	was := w.top
	what, next, err := w.change()
	if _, refused := errors.AsType[*Refusal](err); refused || next == was {
		return
	}
	if w.steps = append(w.steps, what); err != nil {
		w.failf("%v", err)
	}
	w.top = next
	for n := range w.keysOn {
		w.check(was, n)
	}
	for _, c := range was.Caches {
		if next.CacheIndex(c.Name) < 0 && slices.Contains(w.keysOn[1:], c.Name) {
			w.failf("%s is gone with a database", c.Name)
		}
	}
}

// check fails unless clients find unit n where its keys are, or an operator has given those up.
func (w *walk) check(was *Topology, n int) {
	t, holder := w.top, w.keysOn[n]
	server, by := ends(t, n)
	served := server
	if by >= 0 {
		served = t.Handovers[by].From
	}
	before, old := ends(was, n)
	if old >= 0 && by >= 0 && was.Handovers[old].Since == t.Handovers[by].Since && before != server {
		w.failf("unit %d has changed its destination under a hand-over", n)
	}
	whole := slices.Contains(was.DatabasesOn(holder), n)
	switch at := t.CacheIndex(holder); {
	case served == holder, holder == "":
	case n == 0 && !whole && (at < 0 || t.Caches[at].GivenUp != ""): // a share of a spread database 0 was given up
	case at >= 0:
		w.failf("unit %d is served by %q, and its keys are on %s", n, served, holder)
	case !slices.ContainsFunc(w.steps, func(s string) bool { return strings.HasPrefix(s, "lose "+holder+" ") }):
		w.failf("unit %d went with %s, which no operator has given up", n, holder)
	case n > 0 && !slices.ContainsFunc(t.Losses(), func(l Loss) bool { return l.From == holder }):
		w.failf("the loss of unit %d with %s is not recorded", n, holder)
	}
	w.keysOn[n] = served
	d := t.content.database(n)
	for _, name := range []string{d.From, d.Server} {
		if at := t.CacheIndex(name); at >= 0 && (n == 0 || by >= 0) {
			if c := &t.Caches[at]; !t.KeepsPlainKeys(c) && !(c.GivenUp != "" && c.Leaving) {
				w.failf("%s is not kept for database %d", name, n)
			}
		}
	}
}

// Guards P9: a whole database changes its server only by a completed hand-over, or by an operator's --lose-keys.
func TestNoOrderOfChangesStrandsADatabase(t *testing.T) {
	rig.Slow(t)
	for seed := range rig.Size[uint64](2, 6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := &walk{t: t, rnd: rand.New(rand.NewPCG(seed, 0)), top: withDatabases(t, map[int]string{1: "c2", 2: "q"})}
			for n := range w.keysOn {
				w.keysOn[n], _ = ends(w.top, n)
			}
			for range 80 {
				w.step()
			}
		})
	}
}
