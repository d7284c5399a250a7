package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/internal/tabletoken"
)

// The proof of cached results. Its load is in proofresultload_test.go and proofresultkeys_test.go.

// The names of all entries, and of the tokens among them.
const (
	allEntries   = "rs:[0-9]*"
	tokenEntries = allEntries + ":" + tabletoken.Prefix + "*"
)

// A resultRun says how a run differs from the plain one, which has keyed tables and no standbys.
type resultRun struct {
	near        bool // the tables are near, and so not keyed
	standbys    bool // each shard has a standby that runs missed results
	asyncCommit bool // the shards have synchronous_commit = off
}

// cluster starts the servers and sidecars of the run.
func (run resultRun) cluster(t *testing.T, config string, changes ...func(*localcluster.Options)) (*cluster, *network) {
	t.Helper()
	if !run.standbys {
		return proofCluster(t, config, changes...)
	}
	c, r := proofCluster(t, config, append(changes, run.withReplicaReads)...)
	replicateShards(t, c, c.Shards)
	return c, r
}

// A resultGoal is what a run must have checked. It takes at least length, and gives up at limit.
type resultGoal struct {
	long          bool // of minutes
	length, limit time.Duration
	reads, writes int64
	readsPerWrite int64   // see resultLoad
	hits          float64 // the least share of the reads, and that of the near or the narrowed ones
	served        float64 // the share of the slow misses that standbys must exceed
	changes       int     // ring changes, cut-overs, kills of cache servers and the like: so many of each
}

// resultGoalOf asks as many reads of a long run as proofGoal does. Hits are fast, so it needs a fifth of the time.
func resultGoalOf(t *testing.T, short time.Duration) resultGoal {
	g := proofGoal(t, false, short)
	if g.length < time.Minute { // in so short a time, one failure or a busy machine can decide the share
		return resultGoal{length: g.length, limit: g.limit(), reads: g.reads, writes: 10, readsPerWrite: 300, hits: 0.1}
	}
	return resultGoal{
		length: g.length / 5, limit: 3 * g.length, reads: g.reads, writes: g.reads / 5000, readsPerWrite: 1000,
		hits: 0.5, changes: int(g.length.Minutes() / 3), long: true,
	}
}

// missing says what a run lacks of the goal.
func (g resultGoal) missing(l *resultLoad, s *schedule) (lacks []string) {
	want := func(what string, got, least int64) {
		if got < least {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", got, least, what))
		}
	}
	reads := l.reads()
	want("reads", reads, g.reads)
	for _, q := range l.queries {
		want("reads of "+q.text, q.reads.Load(), g.reads/int64(10*len(l.queries)))
		if q.confined && !l.near {
			want("narrowed reads of "+q.text, q.narrowed.Load(), g.reads/int64(10*len(l.queries)))
		}
	}
	want("hits", l.hits.Load(), int64(g.hits*float64(reads)))
	kinds := []string{"entries are evicted", "the ring is changed", viewReplaced, writtenInBulk}
	if l.near {
		want("near hits", l.nearHits.Load(), int64(g.hits*float64(reads)))
	} else {
		want("narrowed reads", l.narrowed(), int64(g.hits*float64(reads)))
		kinds = append(kinds, keysChosen, ownTokenOff)
	}
	want("writes by SQL", l.bySQL.Load(), g.writes/2)
	want("plain commits", l.p.sqlCommits.plain.Load(), 1)
	want("writes by the Redis port", l.byRedis.Load(), g.writes/4)
	want("cut-overs", int64(l.p.logged(loggedCutOver)), int64(g.changes))
	if l.standbys {
		g.wantOfStandbys(l, s, want)
	} else {
		killed := s.succeeded("a Redis is killed") + s.succeeded("a Redis is killed, with a snapshot")
		want("kills of cache servers", int64(killed), int64(g.changes))
		want("kills of sidecars", int64(s.succeeded("a sidecar is killed")), int64(g.changes/3))
	}
	for _, kind := range kinds {
		want("times that "+kind, int64(s.succeeded(kind)), int64(g.changes))
	}
	return lacks
}

// resultSeed is nearSeed, but by default no sidecar follows the log, which would hide a token that a writer has left.
func resultSeed(t *testing.T) uint64 {
	if seed, given := givenSeed(t); given {
		return seed
	}
	return nearSeed(t) | 2
}

// proveResults guards P3 for cached results: while everything fails, no join, count or view that is read through the
// SQL port lacks a write or DDL that was acknowledged before.
func proveResults(t *testing.T, run resultRun, short time.Duration) {
	rig.Busy(t)
	seed, wanted := resultSeed(t), resultGoalOf(t, short)
	if run.standbys {
		seed |= 1 // strict has no replicas
		wanted = wanted.withStandbys()
	}
	t.Logf("RINGSIDE_SEED=%d (strict: %v, the log is followed: %v)", seed, seed%2 == 0, seed%4 < 2)
	config := proofConfig(seed%2 == 0) + unhurried.YAML()
	if seed%4 >= 2 {
		config += "invalidation: \"off\"\n"
	}
	c, r := run.cluster(t, config, keepPlainKeys, withEndpoint)
	c.First().MustRun("cache", "set", disposableCache, "--plain-keys", "disposable")
	p := newProof(t, c, r, 0)
	p.weak = seed%2 != 0
	defer p.keepOutput()
	l := newResultLoad(p, run)
	if l.readsPerWrite = wanted.readsPerWrite; wanted.long {
		l.readers = 18
	}
	l.run()
	defer p.end() // also after a Fatal
	defer p.keepState()
	rig.Await(t, "results are cached", func() bool { return l.hits.Load() > 0 && (!l.near || l.nearHits.Load() > 0) })

	s := &schedule{p: p, caches: cachesToHurt(c)}
	s.start(seed, chosen(t, l.lanes(wanted)))
	ahead := wanted
	ahead.hits *= 1.05 // the share can fall while the last failures end
	for begun, told := time.Now(), time.Now(); !t.Failed(); {
		time.Sleep(second)
		l.report()
		past, lacks := time.Since(begun), ahead.missing(l, s)
		if past > wanted.limit || past > wanted.length && len(lacks) == 0 {
			break
		}
		if time.Since(told) > 20*second {
			told = time.Now()
			t.Logf("after %v: %v; not yet reached: %q", past.Round(second), l, lacks)
		}
	}
	s.end()
	p.end()
	l.report()
	t.Logf("%v; %v", l, &p.sqlCommits)
	p.tellErrors()
	t.Logf("%d cut-overs, and:\n%s", p.logged(loggedCutOver), strings.Join(s.happened(), "\n"))
	if lacks := wanted.missing(l, s); len(lacks) > 0 {
		t.Errorf("too little: %s", strings.Join(lacks, ", "))
	}
}

const viewReplaced = "a view is replaced"

// lanes has the failures of everyLane, but fewer of most. A result needs all of its tokens and shards, and a dead
// writer's poison hides a whole table, so with all of them at once the run would check only the shards' answers. A
// run of seconds meets only evictions, ring changes, moves, DDL, bulk writes and other keyed columns. A run with
// standbys adds only their faults to those, so that no other failure can excuse a reader's error.
func (l *resultLoad) lanes(g resultGoal) []lane {
	const rarer = 20
	lanes := []lane{
		l.paced(lane{"views", min(8*second, g.length/2), l.replaceView}, g),
		l.paced(lane{"bulk", min(4*second, g.length/3), l.writeInBulk}, g),
	}
	if !l.near {
		lanes = append(lanes, l.paced(lane{"keys", min(8*second, g.length/2), l.rekey}, g))
	}
	if l.standbys {
		lanes = append(lanes, l.standbyLanes(g)...)
	}
	allFaults := g.long && !l.standbys
	for _, each := range everyLane {
		switch {
		case each.name == "evicts":
			each.rest, each.act = second, func(s *schedule, rnd *rand.Rand) (string, error) {
				return s.evictAllButPoison(rnd, []string{tokenEntries, allEntries}[rnd.IntN(2)])
			}
			each = l.paced(each, g)
		case each.name == "ring", each.name == "moves":
			each.rest = min(5*each.rest, g.length*2/3)
			each = l.paced(each, g)
		case allFaults && (each.name == "redis" || each.name == "sidecar"): // the goal counts their kills
			each.rest = 25 * second
		case allFaults:
			each.rest = rarer * max(each.rest, 3*second)
		default:
			continue
		}
		lanes = append(lanes, each)
	}
	if allFaults {
		lanes = append(lanes, lane{"enrolment", time.Minute, l.turnOffAndOn})
	}
	return lanes
}

// paced has a lane also rest until the readers have made half of what the goal expects of them in that time. On a slow
// machine its changes would otherwise follow each other at once, and leave the readers no processor.
func (l *resultLoad) paced(plain lane, g resultGoal) lane {
	gap := int64(float64(g.reads) / 2 * plain.rest.Seconds() / g.length.Seconds())
	var due int64
	return lane{plain.name, plain.rest, func(s *schedule, rnd *rand.Rand) (string, error) {
		for l.reads() < due {
			if !s.pause(second / 4) {
				return "the run has ended", nil
			}
		}
		defer func() { due = l.reads() + gap }()
		return plain.act(s, rnd)
	}}
}

// replaceView raises the constant in the view. It sends COMMIT only when it has the view's lock, so DDL that a paused
// sidecar runs late cannot lower it.
func (l *resultLoad) replaceView(s *schedule, rnd *rand.Rand) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*proofPatience)
	defer cancel()
	stage := l.stage.begin()
	_, err := onSidecar(ctx, s.any(rnd), "begin", fmt.Sprintf(stagedView, stage), "commit")
	if err == nil {
		l.stage.acknowledge(stage)
	}
	return fmt.Sprint(viewReplaced, ": stage ", stage), err
}

// turnOffAndOn takes a table out, so that its writers end no token for a while, and enrols it again.
func (l *resultLoad) turnOffAndOn(s *schedule, rnd *rand.Rand) (string, error) {
	rnd = rand.New(rand.NewPCG(rnd.Uint64(), 0)) // as in changeRing
	table := resultTables[rnd.IntN(len(resultTables))]
	err := s.persist(rnd, "table", "uncache", table, "--wait")
	s.pause(between(rnd, 0, second))
	return "a table is turned off and on: " + table, errors.Join(err, s.persist(rnd, l.enrol(table)...), l.keyAll())
}

// evictBeforeCommits has all writers wait with their poison in place, and evicts that meanwhile.
func (s *schedule) evictBeforeCommits(*rand.Rand) (string, error) {
	const wait = 1500 * time.Millisecond // shorter than a transaction may be idle
	var errs []error
	for _, a := range s.p.c.Sidecars {
		errs = append(errs, s.p.network.order(a.Name, func(o *failpoint.Orders) {
			o.At[failpoint.Committing] = failpoint.Order{Sleep: int(wait.Milliseconds())}
		}))
	}
	s.pause(2 * resultThink)
	for _, c := range s.caches {
		_, err := evictFrom(c, tokenEntries)
		errs = append(errs, err)
	}
	errs = append(errs, s.p.network.heal())
	s.pause(wait)
	return "poison is evicted before commits", errors.Join(errs...)
}

// Guards the proof of cached results: without one rule, the same load and the same checks find a stale result.
func TestProofOfResultsCanFail(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	for rule, lanes := range map[failpoint.Rule][]lane{
		// A writer's poison is evicted, and a result is cached, before it commits.
		failpoint.Clean: {{"evicts", second, (*schedule).evictBeforeCommits}},
		// No failure is needed.
		failpoint.SQLCommit: nil,
	} {
		t.Run(string(rule), func(t *testing.T) {
			wantStaleResult(t, resultRun{}, func(l *resultLoad) []lane {
				rig.Must(t, l.p.network.without(rule))
				return lanes
			})
		})
	}
}

// Guards the proof's keyed tables: it finds a stale result if the home shard misreports one kind of token.
func TestProofOfKeyedResultsCanFail(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	const misreport = `do $$ begin execute replace(pg_get_functiondef('ringside.report_values'::regproc),
	'message = ids', $new$message = replace(ids, '%s', '=nothing')$new$); end $$`
	table := tabletoken.Of("public." + homeJobs)
	for name, lost := range map[string]tabletoken.Column{
		"old values": table.Column("queue"), // no query reads its new ones
		"bulk":       table.Bulk().ColumnOfValue(),
	} {
		t.Run(name, func(t *testing.T) {
			wantStaleResult(t, resultRun{}, func(l *resultLoad) []lane {
				rig.Must(t, onShard(l.p.c.Shards[0], fmt.Sprintf(misreport, lost)))
				return []lane{{"bulk", second, l.writeInBulk}}
			})
		})
	}
}

// wantStaleResult runs the load on a cluster that damage has changed, with the failures that it returns.
func wantStaleResult(t *testing.T, run resultRun, damage func(*resultLoad) []lane) {
	config := proofConfig(!run.standbys) + unhurried.YAML() + quickPhases + "invalidation: \"off\"\n"
	c, r := run.cluster(t, config, withEndpoint)
	p := newProof(t, c, r, 0)
	l := newResultLoad(p, run)
	lanes := damage(l)
	l.run()
	defer p.end()
	s := &schedule{p: p, caches: c.Caches}
	s.start(1, lanes)
	defer s.end()
	took := rig.Within(t, searchLimit, "a stale result is found", func() bool { return l.stale.Load() != nil })
	t.Logf("found after %v, in %v: %s", took.Round(time.Millisecond), l, l.stale.Load().what)
	for _, wrong := range p.faults() {
		t.Errorf("more is wrong than that results are stale: %s", wrong)
	}
}
