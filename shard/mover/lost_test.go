package mover

import (
	"bufio"
	"encoding/binary"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// wire is the network between a driver and a server. Armed, it loses the next connection in the very moment of its commit: the server has the commit when it is let go. Told
// to stall, it brings nothing more of the next COPY to the server, whatever becomes of its client.
type wire struct {
	dsn      string
	armed    atomic.Bool
	withheld atomic.Bool
	stall    atomic.Bool
	stalled  atomic.Bool
	end      chan struct{}
	letGo    func()
}

func newWire(t *testing.T, dsn string) *wire {
	t.Helper()
	late := make(chan struct{})
	w := &wire{letGo: sync.OnceFunc(func() { close(late) }), end: make(chan struct{})}
	_, w.dsn = rig.RelayDSN(t, dsn, func() (toServer, toClient rig.Copier) {
		client := make(chan io.Closer, 1)
		toServer = func(to io.Writer, from io.Reader) error {
			w.forward(to, from, <-client, late)
			return nil
		}
		toClient = func(to io.Writer, from io.Reader) error {
			client <- to.(io.Closer)
			_, _ = io.Copy(to, from) // an error would end the server's side too
			return nil
		}
		return toServer, toClient
	})
	t.Cleanup(func() {
		w.letGo()
		close(w.end)
	})
	return w
}

func (w *wire) forward(to io.Writer, from io.Reader, client io.Closer, letGo <-chan struct{}) {
	in := bufio.NewReader(from)
	for first := true; ; first = false {
		head := make([]byte, 5)
		if first {
			head = head[:4] // the first message has no type
		}
		if _, err := io.ReadFull(in, head); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(head[len(head)-4:])-4)
		if _, err := io.ReadFull(in, body); err != nil {
			return
		}
		if !first && head[0] == 'Q' && string(body) == "commit\x00" && w.armed.CompareAndSwap(true, false) {
			_ = client.Close()
			w.withheld.Store(true)
			<-letGo
			_, _ = to.Write(append(head, body...))
			<-w.end // the server does not see that nobody is there any more
			return
		}
		if !first && head[0] == 'd' && w.stall.CompareAndSwap(true, false) {
			w.stalled.Store(true)
			<-w.end
			return
		}
		if _, err := to.Write(append(head, body...)); err != nil {
			return
		}
	}
}

// Promise P4: a commit whose connection was lost reaches the destination when the driver has looked again. There are never two owners.
func TestACommitThatComesLate(t *testing.T) {
	t.Parallel()
	const rows = 300
	r := newFixture(t, rows)
	wire := newWire(t, r.dsn["s2"])
	r.dsn["s2"] = wire.dsn
	w := r.write(2, rows)
	m := r.mover("a", nil)
	var closed sync.Once
	m.after = func(step shard.MoveStep) error {
		switch step {
		case shard.MoveClose:
			closed.Do(func() { wire.armed.Store(true) })
		case shard.MoveThaw:
			wire.letGo()
		}
		return nil
	}
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	rig.Await(r.t, "it ends", func() bool {
		// In this order: what the destination owns it keeps, and the source may have been frozen since it was asked.
		if r.text("s2", `select state from ringside.part`) == "owned" && r.text("s1", `select state from ringside.part`) == "owned" {
			t.Fatal("both shards own the vnodes")
		}
		if wire.withheld.Load() && r.text("s2", `select count(*)::text from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock' and query like '%ringside.part%'`) != "0" {
			wire.letGo()
		}
		return r.status(id).State.Ended()
	})
	if p := r.status(id); p.State != catalog.PartDone || !wire.withheld.Load() {
		t.Errorf("%s: %+v; a commit was withheld: %v", p.State, p.Progress, wire.withheld.Load())
	}
	w.end()
	r.check()
}

// A destination that stands still in the cut-over, its connections open, does not keep writers waiting: the source is thawed, and the move goes on when it is back.
func TestADestinationThatStandsStill(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rows = 300
	shared, mortal := rig.Postgres(t), rig.OwnPostgres(t, nil)
	r := fixtureAt(t, rows, shared.Database(t), mortal.DSN(), shared.Database(t))
	m := r.mover("a", func(c *Config) { c.Block = time.Second })
	frozen := make(chan struct{})
	stand := sync.OnceFunc(func() {
		if err := mortal.Pause(); err != nil {
			t.Error(err)
		}
		close(frozen)
	})
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveFreeze {
			stand()
		}
		return nil
	}
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	select {
	case <-frozen:
	case <-time.After(time.Minute):
		t.Fatal("it is never frozen")
	}
	rig.Within(t, time.Minute, "writers pass again", func() bool {
		return r.text("s1", `select state from ringside.part`) == "owned"
	})
	if err := mortal.Resume(); err != nil {
		t.Fatal(err)
	}
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}

// The source dies right after the commit, and stays away: the map says who owns the vnodes all the same, and the destination's view is let go. When it is back, it is cleaned up.
func TestTheSourceStaysAwayAfterTheCommit(t *testing.T) {
	t.Parallel()
	const rows = 300
	shared, mortal := rig.Postgres(t), rig.OwnPostgres(t, nil)
	r := fixtureAt(t, rows, mortal.DSN(), shared.Database(t), shared.Database(t))
	m := r.mover("a", func(c *Config) { c.Patience = 300 * time.Millisecond })
	var committed sync.Once
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveCommit {
			committed.Do(func() {
				if err := mortal.Kill(); err != nil {
					t.Error(err)
				}
			})
		}
		return nil
	}
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	for what, ok := range map[string]func() bool{
		"the map says so": func() bool { return r.now().owner(some()[1]) == "s2" },
		"the view is the shard's": func() bool {
			return r.text("s2", `select (cutover is null)::text from ringside.view`) == "true" && r.now().Epoch > 7
		},
		"it says what it waits for":  func() bool { return strings.Contains(r.status(id).Why, "the source cannot be asked") },
		"its new owner takes writes": func() bool { return r.text("s2", `select state from ringside.part`) == "owned" },
	} {
		rig.Within(t, time.Minute, what, ok)
	}
	if err := mortal.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.sql["s1"] = rig.Connect(t, r.dsn["s1"])
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}

// One of the shards dies right before the cut-over, and stays away: the view of the other one is let go, so that the ring can change there, whoever drives the move by then.
func TestAShardStaysAwayBeforeTheCommit(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, c := range []struct {
		dies, stays string
		driver      string // after that
	}{{"s1", "s2", "a"}, {"s1", "s2", "b"}, {"s2", "s1", "a"}, {"s2", "s1", "b"}} {
		shared, mortal := rig.Postgres(t), rig.OwnPostgres(t, nil)
		dsn := map[string]string{c.dies: mortal.DSN(), c.stays: shared.Database(t)}
		r := fixtureAt(t, 300, dsn["s1"], dsn["s2"], shared.Database(t))
		m := r.mover("a", nil)
		held := make(chan struct{})
		die := sync.OnceFunc(func() {
			if err := mortal.Kill(); err != nil {
				t.Error(err)
			}
			close(held)
		})
		m.after = func(step shard.MoveStep) error {
			if step == shard.MoveHold {
				die()
				if c.driver == "b" {
					return errCrash
				}
			}
			return nil
		}
		stop := r.start(m)
		id := r.request("s1", "s2", some(), 1)
		select {
		case <-held:
		case <-time.After(time.Minute):
			t.Fatal("no view is held")
		}
		if c.driver == "b" {
			stop()
			r.start(r.mover("b", nil))
		}
		rig.Await(r.t, "the view is the shard's", func() bool { return r.text(c.stays, `select (cutover is null)::text from ringside.view`) == "true" })
		if err := mortal.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.sql[c.dies] = rig.Connect(t, r.dsn[c.dies])
		if p := r.await(id)[0]; p.State != catalog.PartDone {
			t.Errorf("%v: %s: %+v", c, p.State, p.Progress)
		}
		r.check()
	}
}

// Promise P4: a destination loses what it had taken last, after it was compared, as a standby would that is promoted. The driver's session ends with that: all is compared again.
func TestADestinationThatLosesItsLastChanges(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rows = 3000
	r := newFixture(t, rows)
	m := r.mover("a", nil)
	changed, lost := false, false
	m.after = func(step shard.MoveStep) error {
		switch {
		case step == shard.MoveCopy && !changed && r.text("s2", `select copied::text from ringside.part`) == "true":
			changed = true
			r.exec("s1", `update counters set n = n + 1 where ringside_vnode % 2 = 0`)
		case step == shard.MoveCompare && !lost:
			lost = true
			r.script(map[string]string{"s2": `begin; set local ringside.mover = 'on'; update counters set n = n - 1; commit;
				select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = current_database() and application_name like 'ringside mover%'`})
		}
		return nil
	}
	stop := r.start(m)
	p := r.await(r.request("s1", "s2", half(), 1))[0]
	stop()
	if !changed || !lost {
		t.Errorf("changed: %v, lost: %v", changed, lost)
	}
	if p.State != catalog.PartFailed || !strings.Contains(p.Why, "differ") {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	var old int
	for name := range r.dsn {
		if r.text(name, `select count(*)::text from counters where ringside_vnode % 2 = 0 and n <> 1`) != "0" {
			old++
		}
	}
	if old > 0 {
		t.Error("changes are lost")
	}
	r.check()
}

// What was begun on the shards is called off there, also if the journal could not be told that it was begun.
func TestCalledOffBeforeTheJournalKnowsThatItWasBegun(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	id := r.request("s1", "s2", some(), 1)
	other := rig.Connect(t, r.catalog)
	for _, sql := range []string{`begin`, `select from ringside.move_part for update`} {
		if _, err := other.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.mover("a", nil).attend(t.Context()); err == nil {
		t.Error("it could tell the journal after all")
	}
	if _, err := other.Exec(t.Context(), `rollback`); err != nil {
		t.Fatal(err)
	}
	if _, open, err := r.journal.CancelMove(t.Context(), id); err != nil || !open {
		t.Fatal(open, err)
	}
	r.start(r.mover("b", nil))
	if p := r.await(id)[0]; p.State != catalog.PartCancelled {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}

// A part to a shard that was removed in the very moment when the move was begun waits, says why, can be called off, and keeps nobody else waiting.
func TestAPartToAShardThatIsGone(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	gone := r.request("s1", "s9", some(), 4)
	var others []uint16
	for _, v := range some() {
		others = append(others, v+1)
	}
	r.start(r.mover("a", nil))
	if p := r.await(r.request("s1", "s2", others, 1))[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	rig.Await(r.t, "it says why", func() bool { return strings.Contains(r.status(gone).Why, "shard s9 is not in the topology") })
	if p := r.status(gone); p.State != catalog.PartWaiting || !p.Started.IsZero() {
		t.Errorf("%+v", p)
	}
	if _, open, err := r.journal.CancelMove(t.Context(), gone); err != nil || !open {
		t.Fatal(open, err)
	}
	for _, p := range r.await(gone) {
		if p.State != catalog.PartCancelled {
			t.Errorf("%s: %+v", p.State, p.Progress)
		}
	}
	r.check()
}

// A driver is lost in the middle of a COPY, and its server does not hear of it. Another one takes over all the same.
func TestADriverThatIsLostInACopy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 300)
	wire := newWire(t, r.dsn["s2"])
	direct := r.dsn["s2"]
	r.dsn["s2"] = wire.dsn
	wire.stall.Store(true)
	end := r.start(r.mover("a", nil))
	id := r.request("s1", "s2", some(), 1)
	rig.Await(r.t, "it copies", wire.stalled.Load)
	end()
	r.dsn["s2"] = direct
	r.start(r.mover("b", nil))
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}
