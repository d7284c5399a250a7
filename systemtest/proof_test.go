package systemtest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/systemtest/history"
)

// proofConfig is what the sidecars of a proof have beyond the settings of init.
//
// Half of the runs are with strict, in which a write that is under way is hidden from everybody, or shown to everybody, from its commit on. With bounded a
// reader may see it and the next one not yet, until it is acknowledged.
func proofConfig(strict bool) string {
	if strict {
		return "consistency: strict\n"
	}
	return ""
}

// proofSeeds returns the seeds to run. A seed also chooses the mode: an even one is strict, an odd one bounded with a
// replica, and the log is followed if the remainder by 4 is 0 or 1. The short run has two seeds, which between
// them cover both values of both choices. The long run has two fresh ones: one of any mode, and one of the mode
// that the file of init has.
func proofSeeds(t *testing.T) []uint64 {
	t.Helper()
	if seed, given := givenSeed(t); given {
		return []uint64{seed}
	}
	if os.Getenv("RINGSIDE_PROOF") != "" {
		return []uint64{rand.Uint64N(1_000_000), 4*rand.Uint64N(250_000) + 1}
	}
	return []uint64{seedOfMode(t, 1), seedOfMode(t, 2)}
}

// seedOfMode returns a seed that chooses the same settings as mode does. Its schedule is new in each `make soak`.
func seedOfMode(t *testing.T, mode uint64) uint64 {
	const modes = 4 * 3 // see proofSeeds and shardedByCommand
	return mode + modes*(max(rig.Seed(t), 1)-1)
}

// givenSeed returns RINGSIDE_SEED, if it is set.
func givenSeed(t *testing.T) (seed uint64, given bool) {
	t.Helper()
	text := os.Getenv("RINGSIDE_SEED")
	if text == "" {
		return 0, false
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("RINGSIDE_SEED: %v", err)
	}
	return seed, true
}

// Guards P3, P4, P7 and P8 for any mixture of failures: clients read and write rows through three sidecars while Redis servers, PostgreSQL servers and
// sidecars are killed, paused and started again and the ring changes, each on a schedule of its own that RINGSIDE_SEED repeats. All that clients saw is
// recorded and compared, row by row, with what the shards say of the order of writes (package history). RINGSIDE_PROOF=10m is the long run.
//
// Some clients write the rows by SQL, through the endpoint. The table is migrated and its keyspace flushed meanwhile,
// during moves too.
//
// Guards P9 as well: other clients use plain keys on the servers in mode keep, and lose no acknowledged write.
//
// The near cache has a run of its own, since a writer's wait for the lease would hide the faults of the others. So
// have cached results (proofresults_test.go), which would never be hits among so many writes, and cut-overs
// (proofcutover_test.go), of which few finish among so many failures. The relay of polls needs more sidecars
// (proofrelay_test.go), and results from standbys a run in which no client may get an error (proofstandby_test.go).
func TestProof(t *testing.T) {
	asked := os.Getenv("RINGSIDE_PROOF") != ""
	if !asked { // the long run sets variables of the process, for its clocks
		t.Parallel()
	}
	for i, seed := range proofSeeds(t) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			if i > 0 && !asked {
				rig.Soak(t)
			}
			prove(t, seed, plainProof, rig.Size(8*time.Second, 15*time.Second))
		})
	}
	t.Run("near", func(t *testing.T) {
		if !asked {
			rig.Soak(t)
		}
		prove(t, nearSeed(t), nearProof, 10*time.Second)
	})
	t.Run("serve", func(t *testing.T) {
		if !asked {
			rig.Soak(t)
		}
		// The seed is strict, since serve may return what a bounded write has left behind, and follows no log.
		prove(t, proofSeeds(t)[0]&^3|2, servingProof, 15*time.Second)
	})
	t.Run("results", func(t *testing.T) { proveResults(t, resultRun{}, rig.Size(4*time.Second, 15*time.Second)) })
	t.Run("results-near", func(t *testing.T) {
		if !asked {
			rig.Soak(t)
		}
		proveResults(t, resultRun{near: true}, 10*time.Second)
	})
	t.Run("standbys", func(t *testing.T) {
		proveResults(t, resultRun{standbys: true}, rig.Size(4*time.Second, 15*time.Second))
	})
	t.Run("standbys-async", func(t *testing.T) {
		if !asked {
			rig.Soak(t)
		}
		proveResults(t, resultRun{standbys: true, asyncCommit: true}, 15*time.Second)
	})
	t.Run("relay", func(t *testing.T) { proveRelay(t, rig.Size(8*time.Second, 30*time.Second)) })
	t.Run("cutovers", func(t *testing.T) {
		if !asked {
			rig.Soak(t)
		}
		proveCutOvers(t)
	})
}

type proofKind int

const (
	plainProof proofKind = iota
	nearProof
	servingProof // with when_shard_unreachable: serve in place of init's refuse
)

// prove runs one proof, for the time short unless RINGSIDE_PROOF asks for another.
func prove(t *testing.T, seed uint64, kind proofKind, short time.Duration) {
	rig.Busy(t)
	near := kind == nearProof
	t.Logf("RINGSIDE_SEED=%d (strict: %v, the log is followed: %v, attached: %v)",
		seed, seed%2 == 0, seed%4 < 2, !shardedByCommand(seed))
	wanted := proofGoal(t, near, short)
	length := wanted.length
	var c *cluster
	var r *network
	long := length > time.Minute
	lanes, config := slices.Concat(everyLane, migrationLanes(length)), proofConfig(seed%2 == 0)
	if length < 10*time.Second { // a migration, and ring changes at the default view_ttl, would outlast the run
		lanes, config = everyLane, config+quickPhases
	}
	if kind == servingProof {
		lanes = servingLanes(lanes)
		config += "when_shard_unreachable: serve\n"
	}
	tables := func(o *localcluster.Options) { o.Attached = !shardedByCommand(seed) }
	if seed%4 >= 2 { // who follows the log deletes a moment later what a writer has left, and so hides it
		config += "invalidation: \"off\"\n"
	}
	if long && runtime.GOOS == "linux" { // building for it takes longer than a short run
		k := newClocks(t)
		c, r = proofCluster(t, config, keepPlainKeys, withEndpoint, tables, k.fit)
		k.mustStep(t, c)
		lanes = append(slices.Clip(lanes), lane{"clocks", 2 * time.Second, k.step})
	} else {
		c, r = proofCluster(t, config, keepPlainKeys, withEndpoint, tables)
	}
	c.First().MustRun("cache", "set", disposableCache, "--plain-keys", "disposable")
	if seed%2 != 0 { // strict has no replicas
		replicate(t, c)
		lanes = append(slices.Clip(lanes), lane{"replica", 4 * time.Second, (*schedule).hurtReplica})
	}
	p := newProof(t, c, r, 0)
	p.weak, p.unfollowed = seed%2 != 0, seed%4 >= 2
	defer p.keepOutput()
	if near {
		p.near = &nearRun{}
		lanes = append(slices.Clip(lanes), nearLanes(length)...)
	}
	p.run()
	defer p.end() // also after a Fatal
	defer p.keepState()
	bySQL := p.runSQL()
	p.runPlain(staysOnKeepServers(t))
	s := &schedule{p: p, caches: cachesToHurt(c)}
	if near {
		s.turnNearOn(nearLease)
		p.runNear()
	}
	if kind == servingProof {
		p.serveThroughOutage()
	}
	s.firstHandover()
	lanes = chosen(t, lanes)
	s.start(seed, lanes)
	wanted.handovers, wanted.migrations = handoversWanted(length, lanes), migrationsWanted(length, lanes)
	wanted.turns = turnsWanted(length, lanes)
	if near && !long { // waiting for one would double the short run, and the others have theirs
		wanted.migrations = 0
	}
	// Without failures to hold them up, the added clients would overload a slow machine, and status would say so.
	whileFailing, dismiss := context.WithCancel(t.Context())
	clients := startPace(whileFailing, p, wanted, bySQL)
	var checks checkPace
	for begun := time.Now(); !t.Failed(); {
		time.Sleep(min(length, 20*time.Second))
		if checks.due(p) {
			p.report(p.check())
			p.report(p.checkReachablePlain())
		}
		past := time.Since(begun)
		if past > wanted.limit() || past > length && wanted.reached(p) {
			break
		}
		clients.keep(whileFailing)
	}
	s.end()
	dismiss()
	missing := wanted.missing(p)
	if !long { // the long run shows that the cluster recovers under load
		p.end()
	}
	p.settle()
	if long && !t.Failed() {
		s.lastChange()
	}
	p.end()
	if !t.Failed() {
		c.awaitSettled(t)
		p.finalReads()
		p.report(p.checkAllPlain())
		p.report(p.check())
	}
	p.tell()
	for _, line := range s.happened() {
		t.Log(line)
	}
	// What the schedule has asked for need not have changed anything.
	t.Logf("epoch %d, %d cut-overs, %d migrations, %d hand-overs with plain keys, %d cancelled",
		lookup(t, c.Sidecars[0], p.rows[0].key).Epoch, p.logged(loggedCutOver), p.migrations.Load(), p.handovers(),
		p.logged(loggedCancel))
	if len(missing) > 0 {
		t.Errorf("too little: %s", strings.Join(missing, ", "))
	}
}

// chosen returns the lanes that RINGSIDE_LANES names, with commas between; all without it. With fewer kinds of failure more is cached and more changes come to their end.
func chosen(t *testing.T, all []lane) (some []lane) {
	t.Helper()
	text := os.Getenv("RINGSIDE_LANES")
	if text == "" {
		return all
	}
	names := make([]string, len(all))
	for i := range all {
		names[i] = all[i].name
	}
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			t.Fatalf("RINGSIDE_LANES: %q is none of %q", name, names)
		}
		some = append(some, all[i])
	}
	return some
}

// proofCluster starts a cluster with the settings of init, whose sidecars can be made to fail from within.
func proofCluster(t *testing.T, config string, changes ...func(*localcluster.Options)) (*cluster, *network) {
	t.Helper()
	r := newNetwork(t)
	proposed := settingsOfInit(t)
	c := own(t, func(o *localcluster.Options) {
		o.Binary, o.Env, o.Sidecars, o.Config = rig.FailingProgram(t), r.env, 3, config
		o.Pprof = true // for keepState
		o.Settings["track_commit_timestamp"] = "on"
		for _, change := range changes {
			change(o)
		}
		proposed.apply(o)
	})
	noteWrites(t, c)
	return c, r
}

// report fails the test for what is wrong, and says what happened around it.
func (p *proof) report(found []history.Violation) {
	p.t.Helper()
	const most = 20
	for i, v := range found {
		if i == most {
			p.t.Errorf("and %d more", len(found)-most)
			break
		}
		p.t.Error(v)
	}
	if len(found) > 0 {
		p.t.Log(strings.Join(p.journal.around(found[0].Op.End), "\n"))
		p.t.Log(strings.Join(p.nearby(found[0]), "\n"))
		p.locate(found[0])
	}
}

// locate says where the key of a violation is, and when it happened.
func (p *proof) locate(v history.Violation) {
	for _, s := range p.c.Sidecars {
		where, err := s.TryPage("/ring/lookup?key=" + url.QueryEscape(v.Register))
		p.t.Logf("by %s it is now at %s (%v)", s.Name, where, err)
	}
	p.t.Logf("it was at %s", p.begun.Add(v.Op.End).UTC().Format(time.RFC3339Nano))
}

// keepOutput keeps all that the processes of a failed run have printed: a fault does not come again by its seed.
func (p *proof) keepOutput() {
	if !p.t.Failed() {
		return
	}
	kept := p.c.Dir + ".log"
	if err := os.WriteFile(kept, []byte(p.c.Log.String()), 0o600); err != nil {
		p.t.Log(err)
	}
	p.t.Logf("the run began at %s; what the processes printed is in %s", p.begun.UTC().Format(time.RFC3339Nano), kept)
}

// nearby is what was done to the row about that time: all writes, and the reads that differ from the one before.
func (p *proof) nearby(v history.Violation) []string {
	var all []history.Op
	for _, r := range p.rows {
		if r.key == v.Register {
			all = slices.Clone(r.noted())
		}
	}
	for _, r := range p.plain {
		if r.key == v.Register {
			all = slices.Clone(r.noted())
		}
	}
	slices.SortFunc(all, func(a, b history.Op) int { return cmp.Compare(a.End, b.End) })
	from := min(v.Op.Begin, cmp.Or(v.Because.Begin, v.Op.Begin)) - 2*time.Second
	out := []string{"the row:"}
	last := ""
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range all {
		if o.End < from || o.Begin > v.Op.End+time.Second {
			continue
		}
		line := "    " + o.String()
		switch {
		case !o.Write && o.Value == last:
			continue
		case !o.Write:
			last = o.Value
		case o.Outcome != history.Acknowledged:
			line += " not acknowledged: " + p.answers[o.Mark]
		}
		out = append(out, line)
	}
	return out
}

// tell logs what was seen.
func (p *proof) tell() {
	p.t.Helper()
	seconds := p.elapsed().Seconds()
	p.t.Logf("%d reads (%.0f/s), %d writes acknowledged (%.0f/s), %d of unknown outcome, %d refused", p.counted.reads.Load(), float64(p.counted.reads.Load())/seconds,
		p.counted.acknowledged.Load(), float64(p.counted.acknowledged.Load())/seconds, p.counted.unknown.Load(), p.counted.refused.Load())
	if n := p.sqlWrites.Load(); n > 0 {
		p.t.Logf("%d of the acknowledged writes were by SQL; %v", n, &p.sqlCommits)
	}
	if n := &p.countedPlain; len(p.plain) > 0 {
		p.t.Logf("plain keys: %d reads, %d writes acknowledged, %d of unknown outcome",
			n.reads.Load(), n.acknowledged.Load(), n.unknown.Load())
	}
	if p.near != nil {
		p.t.Logf("near hits: %d of rows and %d of plain keys, in %d reads; turned off and on again %d times",
			p.near.rowHits.Load(), p.near.plainHits.Load(), p.allReads(), p.near.turns.Load())
	}
	p.tellErrors()
}

// tellErrors logs how often the clients got each error.
func (p *proof) tellErrors() {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, code := range slices.Sorted(maps.Keys(p.codes)) {
		p.t.Logf("    %6d %s", p.codes[code], code)
	}
}

// lane is one kind of failure, which comes again and again, one at a time.
type lane struct {
	name string
	// rest is how long it rests on average between two.
	rest time.Duration
	// act lets one happen and be over. It returns what it was.
	act func(s *schedule, rnd *rand.Rand) (string, error)
}

// everyLane is the schedule of failures, to which a run adds the lanes that depend on its seed or length.
var everyLane = []lane{
	{"redis", time.Second, (*schedule).hurtCache},
	{"evicts", 10 * time.Second, (*schedule).evictCopies},
	{"shard", 4 * time.Second, (*schedule).hurtShard},
	{"sidecar", 4 * time.Second, (*schedule).hurtSidecar},
	{"dies", 2 * time.Second, (*schedule).dieAtPoint},
	{"waits", 2 * time.Second, (*schedule).waitAtPoint},
	{"path", 2 * time.Second, (*schedule).hurtPath},
	{"shard path", 3 * time.Second, (*schedule).hurtShardPath},
	{"gossip", 4 * time.Second, (*schedule).hurtGossip},
	{"ring", 2 * time.Second, (*schedule).changeRing},
	{"moves", 3 * time.Second, (*schedule).moveRows},
}

// entry is one thing that happened.
type entry struct {
	from, to time.Duration
	what     string
}

func (e entry) String() string {
	return fmt.Sprintf("    %v to %v: %s", e.from.Round(time.Millisecond), e.to.Round(time.Millisecond), e.what)
}
