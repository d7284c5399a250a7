package handover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func library(name, function, result string) string {
	return fmt.Sprintf("#!lua name=%s\nredis.register_function('%s', function() return '%s' end)",
		name, function, result)
}

// H1, H4 and P9: a database arrives exactly, with its functions, and no other database of the two servers changes.
func TestADatabaseMoves(t *testing.T) {
	for name, maxValue := range map[string]int64{"by DUMP": 64 << 20, "by value": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newWholeFleet(t, []int{1, 2})
			f.fillEveryType(f.in("c1", 1))
			f.do(f.in("c1", 2), "SET string other")
			f.do(f.in("c2", 3), "SET list other")
			f.do(f.db["c1"], "SET string zero")
			f.do(f.db["c2"], "SET string null")
			rig.Must(t, f.db["c1"].FunctionLoad(ctxb, library("jobs", "next", "1")).Err())
			want, stays, foreign := f.contents(f.in("c1", 1)), f.contents(f.in("c1", 2)), f.contents(f.in("c2", 3))
			cfg := testConfig()
			cfg.MaxValue = maxValue
			c := f.concluder(cfg)

			for _, way := range [][2]string{{"c1", "c2"}, {"c2", "c1"}} {
				next, err := f.current().MoveDatabase(1, way[1])
				rig.Must(t, err)
				rig.Must(t, c.Try(ctxb, next, nil))
				f.publish(next, nil)
				f.ended(c)
				f.wantContents("the new server", f.in(way[1], 1), want)
				f.wantContents("the former server", f.in(way[0], 1), nil)
				if got := f.in(way[1], 1).FCall(ctxb, "next", nil).Val(); got != "1" {
					t.Errorf("FCALL on %s: %v", way[1], got)
				}
			}
			f.wantContents("another database of the source", f.in("c1", 2), stays)
			f.wantContents("another database of the destination", f.in("c2", 3), foreign)
			for server, value := range map[string]string{"c1": "zero", "c2": "null"} {
				zero := f.db[server]
				left := slices.Concat(zero.Keys(ctxb, "rs:stage:*").Val(), zero.Keys(ctxb, "rs:copied:*").Val())
				if len(left) > 0 || len(f.plain(server)) != 1 || zero.Get(ctxb, "string").Val() != value {
					t.Errorf("database 0 of %s has %q and %q", server, f.plain(server), left)
				}
			}
		})
	}
}

// H1 and H2: whatever changes a database after its keys were copied is carried too.
func TestTheLastChangesOfADatabaseArrive(t *testing.T) {
	for name, test := range map[string]struct {
		moving, other []string // commands in database 1, then in database 2
		again         bool     // the first hand-over is cancelled
	}{
		"writes":        {moving: []string{"DEL list", "PERSIST string", "RENAME hash rs:ready", "EXPIRE set 9999"}},
		"same names":    {other: []string{"SET list x", "SET new x", "DEL string"}},
		"MOVE, COPY":    {moving: []string{"MOVE list 2"}, other: []string{"MOVE own 1", "COPY string new DB 1"}},
		"groups":        {moving: []string{"XACK stream g 1-1", "XGROUP CREATE log h 0"}},
		"XSETID":        {moving: []string{"XSETID log 9-9"}},
		"FLUSHDB":       {moving: []string{"FLUSHDB", "SET string anew", "SET new x"}},
		"other FLUSHDB": {moving: []string{"DEL list"}, other: []string{"FLUSHDB"}},
		"SWAPDB":        {moving: []string{"SWAPDB 1 2"}, again: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newWholeFleet(t, []int{1, 2})
			moving, other := f.in("c1", 1), f.in("c1", 2)
			f.fillEveryType(moving)
			f.do(other, "SET string other", "SET own other")
			c, goOn := f.pausedMove(1, testConfig())
			f.do(moving, test.moving...)
			f.do(other, test.other...)
			want, stays := f.contents(moving), f.contents(other)
			goOn()
			if outcomes := f.ended(c); outcomes[0].Cancelled != test.again {
				t.Errorf("outcomes %+v", outcomes)
			}
			f.wantContents("the new server", f.in("c2", 1), want)
			f.wantContents("the former server", moving, nil)
			f.wantContents("the other database", other, stays)
		})
	}
}

// A key whose life ends during the copy is reported by the source, whose notifications count until the switch.
func TestTheSourceExpiresKeysBeforeTheSwitch(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1}, "--enable-debug-command", "yes", "--notify-keyspace-events", "Ex")
	source := f.in("c1", 1)
	const expired = "__keyevent@1__:expired"
	f.do(source, "DEBUG SET-ACTIVE-EXPIRE 0")
	// One subscription gets the messages of both kinds in their order.
	messages := source.Subscribe(ctxb, expired)
	defer messages.Close()
	rig.Must(t, messages.SSubscribe(ctxb, topology.SwitchChannel))
	for range 2 {
		_, err := messages.Receive(ctxb)
		rig.Must(t, err)
	}
	f.do(source, "SET timer 1 PX 1000")
	c, goOn := f.pausedMove(1, testConfig())
	time.Sleep(time.Second + time.Millisecond) // the key's whole life, since it was copied at the latest now
	goOn()
	f.ended(c)
	if first, err := messages.ReceiveMessage(ctxb); err != nil || first.Channel != expired {
		t.Errorf("the source's first message is %v, %v", first, err)
	}
}

// P9: what cannot work is refused before anything is changed.
func TestTheTrialOfADatabase(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1})
	f.fillEveryType(f.in("c1", 1))
	rig.Must(t, f.in("c1", 1).Set(ctxb, "large", strings.Repeat("x", 8<<20), 0).Err())
	rig.Must(t, f.db["c1"].FunctionLoad(ctxb, library("jobs", "next", "1")).Err())
	next, err := f.current().MoveDatabase(1, "c2")
	rig.Must(t, err)
	c := f.carrier(testConfig(), nil)
	const deny, allow = "ACL SETUSER default -", "ACL SETUSER default +@all"
	for _, test := range []struct {
		server, spoil, mend string
		db                  int
		library, words      string
	}{
		{server: "c2", db: 1, spoil: "SET theirs 1", mend: "RENAME theirs x|DEL x", words: `such as "theirs"`},
		{server: "c2", spoil: deny + "select", mend: allow, words: "c2 refuses a command"},
		{server: "c1", spoil: deny + "select", mend: allow, words: "c1 refuses a command"},
		{server: "c2", spoil: deny + "function", mend: allow, words: `library "jobs" cannot be carried`},
		{server: "c2", spoil: "CONFIG SET maxmemory 8mb", mend: "CONFIG SET maxmemory 0", words: "not enough memory"},
		{server: "c2", library: library("jobs", "next", "2"), mend: "FUNCTION DELETE jobs", words: "other code"},
		{server: "c2", library: library("mail", "next", "1"), mend: "FUNCTION DELETE mail", words: `in library "mail"`},
	} {
		client := f.in(test.server, test.db)
		if test.library != "" {
			rig.Must(t, client.FunctionLoad(ctxb, test.library).Err())
		} else {
			f.do(client, test.spoil)
		}
		wantStop(t, c.Try(ctxb, next, nil), test.words)
		f.do(client, strings.Split(test.mend, "|")...) // which fails if the trial has deleted what it met
		rig.Must(t, c.Try(ctxb, next, nil))
	}
	if n := f.db["c2"].DBSize(ctxb).Val() + f.in("c2", 1).DBSize(ctxb).Val(); n > 0 {
		t.Errorf("the trials have left %d keys", n)
	}
}

func TestAServerWithoutTheDatabaseIsRefused(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1})
	small := newFleet(t, 1, 1, "--databases", "1")
	f.servers["c3"], f.db["c3"] = small.servers["c1"], small.db["c1"]
	f.publish(topology.AddCache(f.current(), topology.Cache{Name: "c3", Addr: f.servers["c3"].Addr()}))
	f.publish(topology.Activate(f.current(), map[string]string{"c3": f.runID("c3")}))
	next, err := f.current().MoveDatabase(1, "c3")
	rig.Must(t, err)
	wantStop(t, f.carrier(testConfig(), nil).Try(ctxb, next, nil), "c3 has no database 1")
}

// P9: a key that another program writes to the destination stops the move, and outlives the copies.
func TestAForeignKeyStopsAMove(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1})
	source, destination := f.in("c1", 1), f.in("c2", 1)
	f.fillEveryType(source)
	want := f.contents(source)
	c, goOn := f.pausedMove(1, testConfig())
	f.do(destination, "SET theirs 1")
	goOn()
	rig.Await(t, "it stops", func() bool { p := c.Progress(); return len(p) == 1 && p[0].Stopped })
	wantStop(t, c.Progress()[0].Err, `"theirs"`)
	f.publish(topology.Cancel(f.current()))
	f.ended(c)
	f.wantContents("the source", source, want)
	if keys := destination.Keys(ctxb, "*").Val(); !slices.Equal(keys, []string{"theirs"}) {
		t.Errorf("the destination has %q", keys)
	}
	if got := serverOf(f.current(), 1); got != "c1" {
		t.Errorf("the database is on %s", got)
	}
}

// H1: the source has the database until it is certain that the destination has it.
func TestADatabaseOutlivesItsCopies(t *testing.T) {
	for _, test := range []struct {
		name string
		at   topology.Step
	}{{"a sealed hold is not completed", topology.Held}, {"the source is not purged", topology.Handed}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			f := newWholeFleet(t, []int{1, 2})
			f.fillEveryType(f.in("c1", 1))
			want := f.contents(f.in("c1", 1))
			h := f.publish(topology.DrainCache(f.current(), "c1")).Handovers[0]
			d := newDriver(f.carrier(testConfig(), nil), h)
			all, err := d.c.destinations(f.current(), h)
			rig.Must(t, err)
			// c2 is back from a snapshot of the time when the first seal was set, with an old copy in database 1.
			f.do(f.db["c2"], "SET "+all[0].claim+" sealed", "SET "+all[1].claim+" token")
			f.do(f.db["c2"], "SADD "+all[1].ledger+" string")
			f.do(f.in("c2", 1), "SET string old")
			f.publish(topology.Readmit(f.current(), map[string]topology.Process{"c2": {RunID: f.runID("c2")}}))
			_, err = d.mark(ctxb, f.db["c1"], test.at)
			rig.Must(t, err)

			first := f.ended(f.concluder(testConfig()))[0]
			if test.at == topology.Held {
				f.wantContents("the new server", f.in("c2", 1), want)
				return
			}
			f.wantContents("the former server", f.in("c1", 1), want)
			if first.Dropped != int64(len(want)) || !strings.Contains(first.Strays.Names, "in database 1") {
				t.Errorf("outcome %+v", first)
			}
		})
	}
}

// P9: the source of a whole database 0 keeps its keys when the destination comes back without them.
func TestDatabase0OutlivesItsCopies(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, nil)
	c := f.concluder(testConfig())
	f.publish(f.current().MoveDatabase(0, "c1"))
	f.ended(c)
	c.stop()
	f.do(f.db["c1"], "MSET a 1 b 2 c 3")
	f.publish(f.current().MoveDatabase(0, "c2"))
	f.handed(c.Carrier)
	f.publish(topology.Readmit(f.current(), map[string]topology.Process{"c2": {RunID: f.runID("c2")}}))
	if o := f.ended(f.concluder(testConfig()))[0]; o.Dropped != 3 || o.Strays.Count != 3 || len(f.plain("c1")) != 3 {
		t.Errorf("outcome %+v, and the source has %q", o, f.plain("c1"))
	}
}

// Database 0 is gathered from several servers, moved and spread, and is on its owners alone each time.
func TestDatabase0IsMadeWholeMovedAndSpread(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, nil)
	owner := func(key string) string { return newPlacer(f.current()).owner(key) }
	var keys []string
	for i := range 600 {
		keys = append(keys, fmt.Sprint("key:", i))
		rig.Must(t, f.db[owner(keys[i])].Set(ctxb, keys[i], i, 0).Err())
	}
	rig.Must(t, f.db["c2"].FunctionLoad(ctxb, library("jobs", "next", "1")).Err())
	f.do(f.db["c1"], "SET rs:1.1:user:1 row")
	c := f.concluder(testConfig())
	for _, to := range []string{"c1", "c2", ""} {
		next, err := f.current().SpreadDatabase0()
		if to != "" {
			next, err = f.current().MoveDatabase(0, to)
		}
		rig.Must(t, err)
		rig.Must(t, c.Try(ctxb, next, nil))
		f.publish(next, nil)
		for _, o := range f.ended(c) {
			if o.Cancelled || o.Strays.Count > 0 {
				t.Errorf("to %q: outcome %+v", to, o)
			}
		}
		for i, key := range keys {
			if at := owner(key); to != "" && at != to || f.db[at].Get(ctxb, key).Val() != fmt.Sprint(i) {
				t.Fatalf("to %q: %s is not on %s", to, key, at)
			}
		}
		if n := len(f.plain("c1")) + len(f.plain("c2")); n != len(keys) {
			t.Errorf("to %q: the servers have %d keys", to, n)
		}
	}
	if f.db["c1"].FCall(ctxb, "next", nil).Val() != "1" || f.db["c1"].Exists(ctxb, "rs:1.1:user:1").Val() != 1 {
		t.Error("c1 lacks the function, or its copy of a row")
	}
}

// P9: emptying a server is about database 0.
func TestAdmissionLeavesWholeDatabasesAlone(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1})
	f.publish(topology.SetPlainKeys(f.current(), "c1", topology.Disposable))
	c := f.carrier(testConfig(), nil)
	rig.Must(t, c.Mark(ctxb, "c1"))
	f.fillEveryType(f.in("c1", 1))
	rig.Must(t, f.db["c1"].FunctionLoad(ctxb, library("jobs", "next", "1")).Err())
	want := f.contents(f.in("c1", 1))
	admit := func(order Order, before ...string) error {
		f.do(f.db["c1"], append(before, "SAVE")...)
		rig.Must(t, f.servers["c1"].Kill())
		rig.Must(t, f.servers["c1"].Restart(ctxb))
		rig.Await(t, "c1 answers", func() bool { return f.db["c1"].DBSize(ctxb).Err() == nil })
		_, err := c.Admit(ctxb, "c1", f.current().Epoch, order)
		f.wantContents("database 1", f.in("c1", 1), want)
		if got := f.db["c1"].FCall(ctxb, "next", nil).Val(); got != "1" || len(f.plain("c1")) > 0 {
			t.Errorf("FCALL answers %v, and database 0 has %q", got, f.plain("c1"))
		}
		return err
	}
	rig.Must(t, admit(NoOrder, "SET outdated 1"))
	rig.Must(t, admit(OrderFlush, "SET unwanted 1"))
	// Without a marker the keys of database 1 may be a stranger's.
	if err := admit(NoOrder, "FLUSHDB"); !IsLasting(err) || !strings.Contains(err.Error(), "cache claim c1") {
		t.Errorf("without a marker: %v", err)
	}
	rig.Must(t, admit(OrderClaim))
	if m, _, err := readMarker(ctxb, f.db["c1"]); err != nil || m.Server != "c1" {
		t.Errorf("the marker is %v, %v", m, err)
	}
}

// H4.
func TestWhenACopyExpires(t *testing.T) {
	const now, life = 1_000_000, 5000
	for name, test := range map[string]struct{ ahead, life, at, want int64 }{
		"never":                      {0, -1, -1, 0},
		"the clocks agree":           {3, life, now + 3 + life, now + 3 + life},
		"the source answered slowly": {240, life, now + 240 + life, now + 240 + life},
		"the source is ahead":        {9000, life, now + 9000 + life, now + life},
		"the source is behind":       {-9000, life, now - 9000 + life, now + life},
		"PEXPIRETIME is refused":     {3, life, -1, now + life},
	} {
		c := clocks{destination: now, source: now + test.ahead, apart: 250 * time.Millisecond}
		if got := c.expiry(test.life, test.at); got != test.want {
			t.Errorf("%s: %d, want %d", name, got, test.want)
		}
	}
}
