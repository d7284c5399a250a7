package servers

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// These tests guard that a server under Sentinel is as available with ringside as without, and P3 across its failovers.

// A plainWriter adds ever new numbers to a set, and remembers those that were acknowledged.
type plainWriter struct {
	client *redis.Client
	key    string
	last   int

	mu     sync.Mutex
	writes []plainWrite // guarded by mu
}

type plainWrite struct {
	number              string
	began, acknowledged time.Time
}

// writeEvery is the pause after each write. It is the same for all writers, so their losses can be compared.
const writeEvery = 10 * time.Millisecond

func (w *plainWriter) write() {
	w.last++
	one := plainWrite{number: strconv.Itoa(w.last), began: time.Now()}
	if w.client.SAdd(context.Background(), w.key, one.number).Err() != nil {
		return // what is not acknowledged promises nothing
	}
	one.acknowledged = time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes = append(w.writes, one)
}

func (w *plainWriter) acknowledged() []plainWrite {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.writes)
}

// audit returns the acknowledged writes that the primary lacks, and when the first of those that began after a moment
// and are there was acknowledged; zero if none is.
func (w *plainWriter) audit(primary *server, after time.Time) (lost []plainWrite, back time.Time) {
	writes := w.acknowledged()
	members := primary.doAll([]command{{"SELECT", strconv.Itoa(w.client.Options().DB)}, {"SMEMBERS", w.key}})[1]
	there := map[string]bool{}
	for number := range strings.FieldsSeq(members) {
		there[number] = true
	}
	for _, one := range writes {
		if !there[one.number] {
			lost = append(lost, one)
		} else if back.IsZero() && one.began.After(after) {
			back = one.acknowledged
		}
	}
	return lost, back
}

// A failoverTrial is two sidecars on a replica set under load, beside clients that ask Sentinel themselves.
type failoverTrial struct {
	*cluster
	set  *replicaSet
	rows *rowLoad
	app  *application
	// There is one client for each sidecar, and one that follows each Sentinel. An application's client follows
	// whichever Sentinel answers it first, so their mean is what it loses on average.
	proxied, direct []*redis.Client
	rounds          int
}

// startFailoverTrial has the default when_cache_unreachable and view_ttl, which decides how long writes of rows wait.
func (r *fixture) startFailoverTrial() *failoverTrial {
	r.Helper()
	f := &failoverTrial{set: r.newReplicaSet(3, 3).startSentinels()}
	plan := r.withRows(f.set.plan())
	plan.Config = ""
	plan.Keyspaces[0] = strings.Replace(plan.Keyspaces[0], "ttl:", "near: 5ms, ttl:", 1)
	f.cluster = r.start(plan, 2)
	f.rows = f.startRowLoad(f.set.primary)
	f.app = f.startApplication(f.set.primary)
	for db, s := range f.sidecars { // database 0 is spread, and database 1 whole
		f.proxied = append(f.proxied, rig.DialRedis(r, s.addr, db).Client)
	}
	for _, s := range f.set.sentinels {
		client := redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: sentinelGroup, SentinelAddrs: []string{s.addr}, DB: 2, Protocol: 2, MaxRetries: -1,
		})
		r.Cleanup(func() { _ = client.Close() }) // no reply is wanted any more
		f.direct = append(f.direct, client)
	}
	return f
}

// failoverOutcome is what one failover has cost. The times count from the promotion.
type failoverOutcome struct {
	announced, plainBack, rowsBack time.Duration
	lostProxied, lostDirect        []int // by client
}

// failOver makes one failover under load, and returns when the set has all its servers again.
func (f *failoverTrial) failOver(kill bool) (o failoverOutcome) {
	r := f.r
	r.Helper()
	f.rounds++
	f.set.awaitReady() // the replicas have copies of the cold rows, which writeCold outdates below
	var writers []*plainWriter
	var steps []func()
	for i, client := range slices.Concat(f.proxied, f.direct) {
		w := &plainWriter{client: client, key: fmt.Sprintf("written:%d:%d", f.rounds, i)}
		writers, steps = append(writers, w), append(steps, w.write)
	}
	stop := rig.Background(r, writeEvery, steps...)
	for _, w := range writers {
		rig.Await(r, w.key+" is written", func() bool { return len(w.acknowledged()) > 0 })
	}

	tracking := &client{addr: f.first().addr}
	defer tracking.close()
	_, err := tracking.send(command{"HELLO", "3"}, command{"CLIENT", "TRACKING", "ON"}, command{"GET", f.app.counter})
	rig.Must(r, err)

	var p promotion
	if kill {
		p = f.set.killPrimary()
	} else {
		p = f.set.switchOver(f.rounds)
	}
	var back []time.Time
	awaitBack := func(w *plainWriter) {
		rig.Await(r, w.key+" is written on the new primary", func() bool {
			_, at := w.audit(f.set.primary, p.promoted)
			if !at.IsZero() {
				back = append(back, at)
			}
			return !at.IsZero()
		})
	}
	for _, w := range writers[:len(f.proxied)] {
		awaitBack(w)
	}
	firstBack := slices.MinFunc(back, time.Time.Compare)
	o.announced, o.plainBack = p.announced.Sub(p.promoted), slices.MaxFunc(back, time.Time.Compare).Sub(p.promoted)
	o.rowsBack = f.timeOfRowWrites().Sub(p.promoted)
	for _, w := range writers[len(f.proxied):] {
		awaitBack(w)
	}
	stop()

	for i, w := range writers {
		lost, _ := w.audit(f.set.primary, p.promoted)
		if i >= len(f.proxied) {
			o.lostDirect = append(o.lostDirect, len(lost))
			continue
		}
		o.lostProxied = append(o.lostProxied, len(lost))
		if n := len(lost); n > 0 && lost[n-1].began.After(firstBack) {
			r.Errorf("%s has written to the former primary after a sidecar had used the new one", f.sidecars[i].Name)
		}
	}
	if replies, err := tracking.send(command{"PING"}); err == nil && replies[0] == "PONG" {
		r.Error("a tracking client keeps its copies: it got no invalidation, and its connection is open")
	}
	f.rows.readAll()
	f.rows.writeCold()
	f.rows.awaitCached(f.set.primary)
	f.rows.readAll()
	f.set.rejoin(p.former)
	return o
}

// timeOfRowWrites returns when the shard has ended the change of generation, during which writes of rows wait.
func (f *failoverTrial) timeOfRowWrites() time.Time {
	type changes struct{ Shards []struct{ Done bool } }
	return f.r.timeOf("rows take writes", func() bool {
		return !slices.ContainsFunc(f.sidecars, func(s *sidecar) bool {
			return !rig.Decode[changes](f.r, s.Page("/changes")).Shards[0].Done
		})
	})
}

func mean(numbers []int) (sum float64) {
	for _, n := range numbers {
		sum += float64(n)
	}
	return sum / float64(len(numbers))
}

// TestSentinelFailoversNeedNoCommand compares losses over all failovers, and only in the long form. In one failover, a
// write more or less is a matter of scheduling.
func TestSentinelFailoversNeedNoCommand(t *testing.T) {
	failovers := rig.Size(1, 10)
	f := newFixture(t).startFailoverTrial()
	var proxied, direct []int
	for i := range failovers {
		kill := i%2 == 1
		o := f.failOver(kill)
		t.Logf("kill -9: %-5v after the promotion, Sentinel told at %v, plain keys were back at %v, row writes at %v; "+
			"writes lost through the sidecars %v, by clients of the Sentinels %v", kill, o.announced.Round(time.Millisecond),
			o.plainBack.Round(time.Millisecond), o.rowsBack.Round(time.Millisecond), o.lostProxied, o.lostDirect)
		proxied, direct = append(proxied, o.lostProxied...), append(direct, o.lostDirect...)
	}
	t.Logf("a failover loses %.1f writes through a sidecar, and %.1f of a client of Sentinel", mean(proxied), mean(direct))
	if failovers > 1 && mean(proxied) > mean(direct) {
		t.Error("the sidecars lose more writes than a client that asks Sentinel")
	}
	f.rows.check(f.set.primary)
	f.app.check()
}

// BenchmarkSentinelFailover fails unless service is back within 3 s of each promotion. Writes of rows wait for twice
// view_ttl after Sentinel's announcement, which comes up to a second after the promotion, so the benchmark reports
// their time from both. It runs its ten failovers once, whatever b.N is.
func BenchmarkSentinelFailover(b *testing.B) {
	const bound = 3 * time.Second
	f := (&fixture{TB: b}).startFailoverTrial()
	var plain, rows, paused time.Duration
	for i := range 10 {
		o := f.failOver(i%2 == 1)
		plain, rows, paused = max(plain, o.plainBack), max(rows, o.rowsBack), max(paused, o.rowsBack-o.announced)
	}
	b.ReportMetric(0, "ns/op") // leaves it out: most of the time is Sentinel's
	b.ReportMetric(float64(plain.Milliseconds()), "plain-keys-ms")
	b.ReportMetric(float64(rows.Milliseconds()), "row-writes-ms")
	b.ReportMetric(float64(paused.Milliseconds()), "row-writes-since-announcement-ms")
	if max(plain, rows) > bound {
		b.Errorf("plain keys were back after %v, and writes of rows after %v; the bound is %v", plain, rows, bound)
	}
}

// awaitAddr waits until all sidecars use a cache server at an address.
func (c *cluster) awaitAddr(name, addr string) {
	c.r.Helper()
	for _, s := range c.sidecars {
		rig.Eventually(c.r, func() error { return equal(s.node(name).Addr, addr) })
	}
	c.awaitWell()
}

// awaitStatus waits until `ringside status` shows all the parts, as problems or as warnings.
func (s *sidecar) awaitStatus(parts ...string) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		if body, _ := s.TryPage("/status"); !rig.ContainsAll(body, parts...) { // a problem is no error of the test
			return fmt.Errorf("the status of %s lacks %q: %s", s.Name, parts, body)
		}
		return nil
	})
}

// TestFailoversWithoutACatalogOutliveTheSentinels has Sentinels that are down, rebuilt and wrong.
func TestFailoversWithoutACatalogOutliveTheSentinels(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]bool{"format 4": false, "format 2": true}, func(r *fixture, older bool) {
		set := r.newReplicaSet(2, 3).startSentinels()
		if older { // a new sidecar takes the format from the marker
			founder := r.start(set.plan(), 1)
			founder.stop()
			marker, _, _ := strings.Cut(set.primary.marker(), " ring=")
			set.primary.do("SET", "rs:ring", strings.ReplaceAll(marker, "-format4", ""))
			deleteCopies([]*server{set.primary})
		}
		c := r.start(set.plan(), 2)
		if page := c.first().Page("/changes"); strings.Contains(page, `"format":2`) != older {
			r.Fatalf("the cluster has another format: %s", page)
		}
		keys := sessions("v1").write(c.first().endpoint)
		follow := func(p promotion) {
			r.Helper()
			c.awaitAddr("c1", set.primary.addr)
			keys.wantAfterOutage(c.sidecars[1].endpoint)
			set.rejoin(p.former)
		}

		set.awaitReady()
		all := set.sentinels
		rig.Must(r, all[0].proc.Kill())
		set.sentinels = all[1:]
		c.first().awaitStatus("cache_sentinel_down", all[0].addr)
		follow(set.killPrimary())
		set.awaitReady()
		follow(set.switchOver(0))

		for _, s := range set.sentinels {
			rig.Must(r, s.proc.Kill())
		}
		c.first().awaitProblem("c1", "no Sentinel that answers")
		keys.want(c.first().endpoint)
		set.sentinels = all
		set.startSentinels().awaitReady()
		follow(set.switchOver(0)) // in config-epoch 1, after 2

		// Sentinels that are rebuilt to watch the former primary must not bring it back.
		set.awaitReady()
		p := set.switchOver(0)
		c.awaitAddr("c1", set.primary.addr)
		for _, s := range all {
			rig.Must(r, s.proc.Kill())
		}
		p.former.do("REPLICAOF", "NO", "ONE")
		set.primary.do("REPLICAOF", "NO", "ONE")
		for _, s := range all {
			s.start(p.former, set.quorum)
		}
		c.first().awaitProblem("c1", "does not follow its Sentinels", p.former.addr)
		rig.Must(r, equal(c.first().node("c1").Addr, set.primary.addr))
		keys.want(c.first().endpoint)
		r.wantNoDeletion()
	})
}

func TestAFirstStartOutwaitsTheSentinels(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		set := r.newReplicaSet(1, 1)
		keys := sessions("v1").write(set.primary.endpoint)
		c := r.newCluster("a", r.withRowsIf(rows, set.plan()))
		s := c.add().start()
		s.awaitProblem("c1", "no Sentinel that answers")
		set.startSentinels()
		c.awaitAddr("c1", set.primary.addr)
		keys.want(s.endpoint)
	})
}

// Guards P3 and P6: the checks of a start that use a cache server hold for one that only Sentinels can name.
func TestAStartFindsItsCacheServerThroughSentinels(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set, catalog := r.newReplicaSet(1, 1).startSentinels(), r.newDatabase("catalog")
	c := r.start(withShard(set.plan(), catalog, r.newDatabase("user")), 1)
	const lease = "rs:carry:ringside-start:1"
	set.primary.do("CONFIG", "SET", "slowlog-log-slower-than", "0", "slowlog-max-len", "100000")
	c.add().start()
	if !strings.Contains(set.primary.do("SLOWLOG", "GET", "-1"), lease) {
		t.Error("a sidecar has started without a turn")
	}

	other := r.newReplicaSet(1, 1).startSentinels()
	r.start(other.plan(), 1)
	r.closeDatabase(catalog)
	c.Plan.Caches[0] = other.entry()
	c.add().launchUnready("the cache servers to another")
}

func TestAFailoverWaitsForTheCatalog(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set, catalog := r.newReplicaSet(2, 1).startSentinels(), r.newDatabase("catalog")
	c := r.start(withShard(set.plan(), catalog, r.newDatabase("user")), 2)
	rows, keys := c.startRowLoad(set.primary), sessions("v1").write(c.first().endpoint)
	set.awaitReady()
	reopen := r.closeDatabase(catalog)
	set.killPrimary()
	c.first().awaitProblem("c1", "does not follow its Sentinels", "the ring cannot be changed")
	rows.writeCold()
	rows.readAll()
	reopen()
	c.awaitAddr("c1", set.primary.addr)
	keys.wantAfterOutage(c.first().endpoint)
	rows.check(set.primary)
}

// TestANewPrimaryWithoutReplicasServesReads has min-replicas-to-write 1, so the new primary cannot be marked.
func TestANewPrimaryWithoutReplicasServesReads(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		set := r.newReplicaSet(2, 1).startSentinels()
		c := r.start(r.withRowsIf(rows, set.plan()), 2)
		keys := sessions("v1").write(c.first().endpoint)
		set.awaitReady()
		for _, s := range set.servers {
			s.do("CONFIG", "SET", "min-replicas-to-write", "1")
		}
		p := set.killPrimary()
		for _, s := range c.sidecars {
			rig.Eventually(r, func() error { return equal(s.node("c1").Addr, set.primary.addr) })
			s.awaitProblem("c1", "refuses writes (NOREPLICAS)", "give it a replica")
			keys.wantAfterOutage(s.endpoint)
			s.awaitReply("-NOREPLICAS", "SET", "key", "value")
		}
		if rows {
			c.first().want("1", "HINCRBY", rowKey(1), "visits", "1")
			c.sidecars[1].want("1", "HGET", rowKey(1), "visits")
		}
		set.rejoin(p.former)
		c.awaitWell()
		sessions("v2").write(c.first().endpoint).want(c.sidecars[1].endpoint)
		rig.Await(r, "the new primary is marked", func() bool {
			return strings.HasSuffix(set.primary.do("GET", "rs:ready"), set.primary.info("server", "run_id"))
		})
	})
}

// TestNewPasswordsNeedNoRestart has the Sentinel's ACL that the guide gives.
func TestNewPasswordsNeedNoRestart(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set := r.newReplicaSet(2, 1).startSentinels()
	guard := set.sentinels[0]
	guard.do(strings.Fields("ACL SETUSER side on >first &+switch-master &+promoted-slave +subscribe " +
		"+sentinel|master +sentinel|get-master-addr-by-name")...)
	onServers := func(rules ...string) {
		for _, s := range set.servers {
			s.do(append([]string{"ACL", "SETUSER", "side"}, rules...)...)
		}
	}
	onServers("on", ">first", "~*", "&*", "+@all")
	entry := func(password string) rig.Cache {
		login := "username: side, password: " + password
		return rig.Cache{Keys: []string{strings.Replace(set.entry().Keys[0], " }", ", "+login+" }", 1), login}}
	}
	plan := r.withRows(set.plan())
	plan.Caches[0] = entry("first")
	c := r.start(plan, 1)
	s, keys := c.first(), sessions("v1").write(c.first().endpoint)
	rig.Await(r, "the sidecar subscribes", func() bool { return strings.Contains(guard.do("CLIENT", "LIST"), " sub=2 ") })
	c.awaitNoChange()
	generations := s.Metric("ringside_ring_changes_total", `change="adopt"`)

	onServers(">second")
	guard.do("ACL", "SETUSER", "side", "resetpass", ">second")
	guard.do("CLIENT", "KILL", "USER", "side")
	s.awaitProblem("c1", "refuses the login")
	c.Plan.Caches[0] = entry("second")
	rig.Must(r, s.Reload())
	c.awaitWell()
	onServers("<first")
	keys.want(s.endpoint)
	s.want("OK", "WATCH", "key") // needs a new connection
	rig.Must(r, equal(s.Metric("ringside_ring_changes_total", `change="adopt"`), generations))

	set.awaitReady()
	set.switchOver(0)
	c.awaitAddr("c1", set.primary.addr)
	keys.wantAfterOutage(s.endpoint)
}

func TestInitDoctorAndAddKnowSentinels(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set, dir := r.newReplicaSet(2, 2).startSentinels(), r.TempDir()
	set.awaitReady()
	ringside := func(args ...string) rig.Result {
		return rig.Command{Dir: dir}.Run(r, append([]string{rig.Program(r)}, args...)...)
	}
	save := func(text string) string {
		rig.Must(r, os.WriteFile(filepath.Join(dir, "ringside.yaml"), []byte(text), 0o600))
		return "ringside.yaml"
	}
	first, second := set.sentinels[0].addr, set.sentinels[1].addr
	listen := func() string { return "127.0.0.1:" + strconv.Itoa(r.freePort()) }
	listeners := []string{"--listen", listen(), "--admin", listen(), "--gossip", listen()}
	var proposed string
	for _, given := range []string{set.primary.addr, first, first + "," + second} {
		proposed = ringside(append([]string{"init", "--redis", given}, listeners...)...).
			Succeeds("sentinel:", "master: "+sentinelGroup, first, second, "1 Redis server").Stdout
		ringside("check-config", save(proposed)).Succeeds("master: " + sentinelGroup)
		ringside("doctor", "-c", save(proposed)).Succeeds(set.primary.addr)
	}
	head, _, _ := strings.Cut(proposed, "\ncaches:")
	at := func(addr string) string {
		return save(fmt.Sprintf("%s\ncaches: [{ name: c1, addr: %q }]\n", head, addr))
	}
	const line = `sentinel: { master: "` + sentinelGroup + `"`
	ringside("doctor", "-c", at(set.primary.addr)).Succeeds("Sentinels watch it", line, first, second)
	ringside("doctor", "-c", at(first)).Fails("leads to a Sentinel", line, first, second)

	c := r.start(planOf(r.newServer()), 1)
	s := c.first()
	s.wantRefused("addr is missing", "add", "c2")
	s.wantRefused("sentinel mode", "add", "c2", first)
	s.MustStop()
	c.Plan.Caches = append(c.Plan.Caches, set.entry())
	s.start().change("add", "c2")
	keys := sessions("v1").write(s.endpoint).on(set.primary)
	set.awaitReady()
	set.switchOver(0)
	c.awaitAddr("c2", set.primary.addr)
	keys.wantAfterOutage(s.endpoint)

	for _, s := range set.sentinels {
		rig.Must(r, s.proc.Kill())
	}
	ringside("doctor", "-c", save(proposed)).Fails("Sentinels do not name the primary", first)
}
