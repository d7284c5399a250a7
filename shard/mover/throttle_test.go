package mover

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/rig"
	"ringside/shard/catalog"
)

// A shard that others use is left to them for a part of the time, also while it is not known whether they do.
func TestAShardThatIsInUseIsTreatedGently(t *testing.T) {
	p := &throttle{job: &job{cfg: Config{Page: 100 * time.Millisecond}}, toll: &toll{}}
	now := time.Now()
	for i, c := range []struct {
		from, to uint64 // requests by then, a second later each
		gently   bool
	}{
		{1000, 0, true}, // not known yet
		{1000 + usedFrom, usedFrom, false},
		{1001 + 2*usedFrom, 2 * usedFrom, true},
		{1001 + 3*usedFrom, 3*usedFrom + 1, true},
		{1001 + 3*usedFrom, 3*usedFrom + 1, false},
		{0, 0, false}, // a new pool counts from 0
	} {
		p.loads[0].counts(c.from, now.Add(time.Duration(i)*time.Second))
		p.loads[1].counts(c.to, now.Add(time.Duration(i)*time.Second))
		if p.gently() != c.gently || (p.page() < p.cfg.Page) != c.gently {
			t.Errorf("second %d: gently is %t, a page takes %v", i, p.gently(), p.page())
		}
	}
}

// The more requests suffer from the work, the longer the mover rests after it.
func TestRestIsAsLongAsRequestsSuffer(t *testing.T) {
	use := func(requests uint64, each time.Duration) Use {
		return Use{Served: requests, Held: time.Duration(requests) * each}
	}
	const ms = time.Millisecond
	for _, c := range []struct {
		name          string
		working, idle []Use
		want          float64
	}{
		{"nothing is known", nil, nil, restFirst},
		{"only of work", []Use{use(100, 9*ms)}, nil, restFirst},
		{"too little is known", []Use{use(100, 9*ms)}, []Use{use(tollFrom-1, ms)}, restFirst},
		{"they do not", []Use{use(100, ms)}, []Use{use(100, ms)}, restLeast},
		{"they take less time", []Use{use(100, ms)}, []Use{use(100, 2*ms)}, restLeast},
		{"half as long again", []Use{use(100, 3*ms)}, []Use{use(50, 2*ms)}, 4},
		{"a quarter longer", []Use{use(100, 5*ms)}, []Use{use(50, 4*ms)}, 2},
		{"ten times as long", []Use{use(20, 20*ms)}, []Use{use(20, 2*ms)}, restMost},
		{"no longer", []Use{use(100, 20*ms), use(100_000, 2*ms)}, []Use{use(100, 2*ms)}, restLeast},
		{"and now they do", []Use{use(100_000, 2*ms), use(2*tollOf, 4*ms)}, []Use{use(100_000, 2*ms)}, 16. / 3},
	} {
		var x toll
		for _, u := range c.working {
			x.whileWorking(u)
		}
		for _, u := range c.idle {
			x.whileResting(u)
		}
		if got := x.rest(); math.Abs(got-c.want) > 0.05 {
			t.Errorf("%s: rests %.3f times as long as it worked, want %.3f", c.name, got, c.want)
		}
	}
}

// Parts that work at the same time leave the shards as much time as one would.
func TestRestsOfPartsAddUp(t *testing.T) {
	const ms = time.Millisecond
	var x toll
	start := time.Now()
	for _, c := range []struct{ at, owed, want time.Duration }{
		{0, 30 * ms, 30 * ms},
		{10 * ms, 30 * ms, 50 * ms},
		{100 * ms, 30 * ms, 30 * ms},
		{100 * ms, restLongest, restLongest},
	} {
		if got := x.owe(c.owed, start.Add(c.at)); got != c.want {
			t.Errorf("at %v a part that owes %v rests %v, want %v", c.at, c.owed, got, c.want)
		}
	}
}

// Copying takes at least as long as its log may, and the status says why.
func TestCopyingKeepsToTheRateOfTheLog(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rate = 128 << 10
	others := rig.Postgres(t)
	r := fixtureAt(t, 32000, others.Database(t), rig.OwnPostgres(t, nil).DSN(), others.Database(t)) // all databases of a server have one log
	m := r.mover("a", nil)
	m.deps.MaxWALRate = func(string) int64 { return rate }
	r.start(m)
	begun := time.Now()
	id := r.request("s1", "s2", some(), 1)
	rig.Await(r.t, "the status tells of the rate", func() bool { return strings.Contains(r.status(id).Why, "the log of shard s2 may grow by 128") })
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Fatalf("%s: %+v", p.State, p.Progress)
	}
	took := time.Since(begun)
	rows, err := strconv.Atoi(r.text("s2", `select count(*)::text from counters`))
	if err != nil {
		t.Fatal(err)
	}
	const ofARow = 150 // bytes of log at least: itself and two entries of indexes
	if least := time.Duration(rows*ofARow) * time.Second / rate; took < least {
		t.Errorf("%d rows took %v, want %v at least", rows, took, least)
	}
	r.check()
}

// Marking vnodes and deleting rows rest too, and must learn as copying does whether anybody uses the shards.
func TestWhateverRestsLearnsWhetherTheShardsAreUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var use Use
		j := &job{deps: Deps{Use: func(string) Use { return use }}, from: &side{}, to: &side{}}
		p := &throttle{job: j, toll: &toll{}}
		for _, served := range []uint64{0, 10, 0} {
			for range 25 {
				time.Sleep(100 * time.Millisecond)
				use.Served += served
				if err := p.rest(t.Context(), 0); err != nil {
					t.Fatal(err)
				}
			}
			if p.gently() != (served > 0) {
				t.Errorf("%d requests in 100 ms: gently is %v", served, p.gently())
			}
		}
	})
}
