package systemtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// incident is a server that died under load, and what the clients saw of it.
type incident struct {
	what   string
	server string // cache server or shard; "" for a sidecar
	side   int    // the sidecar that died; -1 for a server
	codes  []string

	killed, back time.Time // when it was killed; when it was started again and answered
	end          time.Time // when calm had returned, or was given up on
}

const (
	downFor = 2 * time.Second
	// firstSecond is what clients of other servers are given to get over it.
	firstSecond = time.Second
	// recoveryLimit bounds the wait for the last refusal after a server's return.
	recoveryLimit = 2 * time.Minute
	calm          = 1500 * time.Millisecond
)

// collateral is what clients saw beyond the refusals that a dead server explains. Each such refusal is a missed
// deadline, so these figures depend on the machine; BenchmarkServersDie holds them to their bounds.
type collateral struct {
	shed     float64       // the largest share of requests to living servers that was shed, in any incident or between
	refused  int           // the other retryable errors that living servers caused
	recovery time.Duration // the longest time from a server's return to the last refusal of its keys
}

// Guards P3, P4 and P7: servers are killed with SIGKILL while 100 clients read and write rows and plain keys through both sidecars. Whatever dies: no reply
// is another's, none is nil for what could not be asked, none is older than what was acknowledged, no acknowledged write of a row is lost; keys on other
// servers go on; and when the server is back all is well without a restart of anything else.
func TestServersDie(t *testing.T) {
	t.Parallel()
	// Whoever is killed refuses connections, which is seen at once. One that only waits for its share of a busy machine must not look dead.
	c := own(t, func(o *localcluster.Options) { o.Config = patient + quickPhases })
	t.Run("under load", func(t *testing.T) {
		rig.Soak(t)
		underLoad(t, c.of(t), think)
	})
	t.Run("and the catalog with them", func(t *testing.T) { withoutTheCatalog(t, c.of(t)) })
}

func underLoad(t testing.TB, c *cluster, think time.Duration) (seen collateral) {
	w := newWorkload(t, c, think)
	w.run()
	defer w.end()
	time.Sleep(calm)

	var all []*incident
	happen := func(i incident, kill func() error, restart func() error) {
		t.Helper()
		all = append(all, &i)
		i.killed = time.Now()
		if err := kill(); err != nil {
			t.Fatal(err)
		}
		if i.server != "" {
			w.forget(i.server)
		}
		time.Sleep(downFor)
		rig.Await(t, i.what+": its clients are refused while others are served", func() bool {
			return w.isolates(&i)
		})
		if err := restart(); err != nil {
			t.Fatal(err)
		}
		if i.server == "" {
			w.restarts.Add(1)
		}
		i.back = time.Now()
		w.settle(t, i.back)
		c.awaitSettled(t)
		i.end = time.Now()
		t.Logf("%s: settled %v after its return; clients think for %v", i.what, i.end.Sub(i.back).Round(time.Millisecond), time.Duration(w.pace.Load()))
		w.await(t, i.end) // what began before the end of this incident is over when the next one begins
	}
	cacheCodes := []string{"CACHEDOWN", "TRYAGAIN", "OVERLOADED"}

	c1 := c.Caches[0]
	happen(incident{what: "a Redis that comes back empty", server: "c1", side: -1, codes: cacheCodes}, c1.Kill, func() error { return c1.Restart(t.Context()) })

	// c2 keeps what it holds now, and comes back with it after many of the rows have changed.
	c2 := c.Caches[1]
	rig.Await(t, "c2 holds entries of rows", func() bool { return entriesOfRows(t, c2) >= 20 })
	dial(t, c2.Addr()).want(t, "OK", "SAVE")
	t.Logf("c2 has saved about %d entries of rows", entriesOfRows(t, c2))
	time.Sleep(calm)
	happen(incident{what: "a Redis that comes back with old data", server: "c2", side: -1, codes: cacheCodes}, c2.Kill, func() error { return c2.Restart(t.Context()) })

	s2 := c.Shards[1]
	happen(incident{what: "a shard's PostgreSQL", server: "s2", side: -1, codes: []string{"SHARDDOWN", "OVERLOADED"}}, s2.Kill, func() error { return s2.Restart(t.Context()) })

	a2 := c.Sidecars[1]
	happen(incident{what: "a sidecar", side: 1, codes: []string{codeClosed}}, a2.Kill, func() error { return a2.Start(t.Context()) })

	w.end()
	for _, i := range all {
		w.judge(t, i, &seen)
	}
	w.judgeQuiet(t, all, &seen)
	for _, wrong := range w.wrong {
		t.Error(wrong)
	}
	w.readBack(t, c)
	return seen
}

// entriesOfRows is how many entries of rows a cache server holds.
func entriesOfRows(t testing.TB, s *localcluster.Cache) int {
	t.Helper()
	return strings.Count(dial(t, s.Addr()).do(t, "KEYS", "rs:*:user:*"), "rs:")
}

// settle waits until what was asked before is answered, and no error was seen for a while.
func (w *workload) settle(t testing.TB, since time.Time) {
	w.await(t, since)
	rig.Within(t, recoveryLimit+calm, "no client is refused any more", func() bool {
		last := since
		w.mu.Lock()
		for i := len(w.events) - 1; i >= 0 && i >= len(w.events)-5000; i-- {
			if e := &w.events[i]; e.code != "" && e.begun.Add(e.took).After(last) {
				last = e.begun.Add(e.took)
			}
		}
		w.mu.Unlock()
		return time.Since(last) > calm
	})
}

// await waits until all that was asked before a moment is answered.
func (w *workload) await(t testing.TB, moment time.Time) {
	t.Helper()
	for i := range w.busy {
		rig.Await(t, "each client has its reply", func() bool {
			began := w.busy[i].Load()
			return began == 0 || began > moment.UnixNano()
		})
	}
}

func (i *incident) touches(e *event) bool {
	if i.server == "" {
		return e.sidecar == i.side
	}
	return e.touches(i.server)
}

// isolates reports whether, since the death, a request to the dead server was refused with one of the incident's codes
// and a request to the others was served.
func (w *workload) isolates(i *incident) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	refused, served := false, false
	for n := range w.events {
		switch e := &w.events[n]; {
		case e.begun.Before(i.killed):
		case i.touches(e):
			refused = refused || slices.Contains(i.codes, e.code)
		default:
			served = served || e.code == ""
		}
	}
	return refused && served
}

// judge looks at what happened between the death and the calm after it, and adds the incident's figures to seen.
func (w *workload) judge(t testing.TB, i *incident, seen *collateral) {
	t.Helper()
	type side struct {
		events, errors int
		slowest        time.Duration
	}
	var on, off side
	shed, refused := 0, 0 // on other servers, after the first second
	codes := map[string]int{}
	var last time.Time
	examples := map[string]string{}
	for n := range w.events {
		e := &w.events[n]
		ended := e.begun.Add(e.took)
		if ended.Before(i.killed) || e.begun.After(i.end) {
			continue
		}
		s := &off
		if i.touches(e) {
			s = &on
		}
		s.events++
		s.slowest = max(s.slowest, e.took)
		if e.code == "" {
			continue
		}
		s.errors++
		if s == &off {
			examples["of others, "+e.code] = e.text
			if !e.begun.After(i.killed.Add(firstSecond)) {
				continue
			}
			switch {
			case e.shed():
				shed++
			case e.maybeLater():
				refused++ // a deadline was missed, or a sidecar has not heard yet that the ring has changed
			default:
				t.Errorf("%s: %v after its death %s via sidecar %d was refused: %s",
					i.what, e.begun.Sub(i.killed), describe(e), e.sidecar+1, e.text)
			}
			continue
		}
		codes[e.code]++
		examples[e.code] = e.text
		if ended.After(last) {
			last = ended
		}
		switch {
		case slices.Contains(i.codes, e.code):
		case e.maybeLater():
			seen.refused++ // by the living server of a pipeline
		default:
			t.Errorf("%s: %v after its death %s via sidecar %d was refused with the wrong word: %s", i.what, e.begun.Sub(i.killed), describe(e), e.sidecar+1, e.text)
		}
	}
	t.Logf("%s: down %v; on it %d of %d refused %v, slowest %v; elsewhere %d of %d refused, slowest %v; last refusal %v after its return", i.what,
		i.back.Sub(i.killed).Round(time.Millisecond), on.errors, on.events, codes, on.slowest.Round(time.Millisecond), off.errors, off.events, off.slowest.Round(time.Millisecond),
		last.Sub(i.back).Round(time.Millisecond))
	for _, code := range slices.Sorted(maps.Keys(examples)) {
		t.Logf("    %s: %s", code, examples[code])
	}
	if 5*(shed+refused) > off.events {
		t.Errorf("%s: %d of %d on other servers were refused; at most a fifth may be", i.what, shed+refused, off.events)
	}
	if last.Sub(i.back) > recoveryLimit {
		t.Errorf("%s: still refused %v after its return; at most %v may be", i.what, last.Sub(i.back), recoveryLimit)
	}
	seen.shed = max(seen.shed, float64(shed)/float64(off.events))
	seen.refused += refused
	seen.recovery = max(seen.recovery, last.Sub(i.back))
}

// shed reports whether a sidecar did not get through to a living cache server in its half second.
func (e *event) shed() bool {
	return e.code == "OVERLOADED" || e.code == "CACHEDOWN" && (strings.HasSuffix(e.text, "i/o timeout") || strings.HasSuffix(e.text, "context deadline exceeded"))
}

// maybeLater reports whether the client was told to try again, as it may be while a machine does not do what it should in time.
func (e *event) maybeLater() bool {
	return retryable("-" + e.code)
}

func describe(e *event) string {
	keys := make([]string, len(e.items))
	for i, it := range e.items {
		keys[i] = fmt.Sprintf("%s (%s %s)", it.key, it.cache, it.shard)
	}
	return strings.Join(keys, " ")
}

// judgeQuiet looks at what happened while nothing was dead, and adds its figures to seen.
func (w *workload) judgeQuiet(t testing.TB, all []*incident, seen *collateral) {
	t.Helper()
	shed, refused := 0, 0
	for n := range w.events {
		e := &w.events[n]
		ended := e.begun.Add(e.took)
		switch {
		case e.code == "" || slices.ContainsFunc(all, func(i *incident) bool { return ended.After(i.killed) && e.begun.Before(i.end) }):
		case e.shed():
			shed++
		case e.maybeLater():
			refused++
		default:
			t.Errorf("refused while all was well: %s: %s", describe(e), e.text)
		}
	}
	t.Logf("%d commands and pipelines in all; while all was well %d were shed and %d refused otherwise",
		len(w.events), shed, refused)
	seen.shed = max(seen.shed, float64(shed)/float64(len(w.events)))
	seen.refused += refused
}

// readBack compares the end with what was acknowledged: on the shards, and through every sidecar.
func (w *workload) readBack(t testing.TB, c *cluster) {
	t.Helper()
	c.awaitSettled(t)
	shards := map[string]*pgx.Conn{}
	for _, s := range c.Shards {
		shards[s.Name] = rig.Connect(t, s.DSN())
	}
	var sides []*wire
	for _, s := range c.Sidecars {
		sides = append(sides, dial(t, s.Redis))
	}
	unknown := 0
	for _, it := range w.items {
		least := it.floor()
		if it.id != 0 {
			name := query(t, shards[it.shard], "select name from users where id = $1", it.id)
			w.check(it, least, name == "<none>", name, "psql at the end")
			if name != it.value(least.acked) {
				unknown++
			}
			for _, s := range sides {
				if got := s.do(t, "HGET", it.key, "name"); got != name {
					t.Errorf("%s is %s through %s, and %s on %s", it.key, got, s.conn.RemoteAddr(), name, it.shard)
				}
			}
			continue
		}
		values := map[string]bool{}
		for _, s := range sides {
			values[s.do(t, "GET", it.key)] = true
		}
		if len(values) != 1 {
			t.Errorf("%s differs: %v", it.key, slices.Collect(maps.Keys(values)))
		}
	}
	for _, wrong := range w.wrong {
		if strings.Contains(wrong, "at the end") {
			t.Error(wrong)
		}
	}
	t.Logf("%d rows hold a write that was refused as not acknowledged", unknown)
}
