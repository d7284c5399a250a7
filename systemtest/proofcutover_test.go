package systemtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/systemtest/history"
)

// The proof of cut-overs. Few moves finish while everything fails, so this run has one cut-over after another, with
// faults that are aimed at them (proofcutoverfault_test.go).

const (
	cutOversPerMinute = 30
	// The load is light: the run waits for its moves, and a row that is written all the time hides a stale copy.
	cutOverReaders, cutOverWriters, cutOverSQLWriters = 3, 6, 2
	// A driver runs four parts at a time if their moves have a rate, and each waits out a grace period of 5 s. That,
	// and not the processor, bounds the rate of cut-overs. More parts are queued, so that no place stays empty.
	queuedParts = 6
	moveRate    = "1000000"
	// hotKeys is how many of the most used rows are moved by their shard keys.
	hotKeys = 16
	// The other rows of the load are in a few slices of the vnodes, so that each move of a slice carries about ten.
	vnodeSlices, sliceSize = 8, 2048
)

// A cutOverGoal is what a run must have checked. It ends as soon as it has, and gives up at limit.
type cutOverGoal struct {
	limit         time.Duration
	cutOvers      int
	reads, writes int64
	faults        int // so many of each aimed fault
}

// cutOverGoalOf asks a long run for a tenth of the reads and writes of proofGoal.
func cutOverGoalOf(t *testing.T) cutOverGoal {
	g := proofGoal(t, false, 0)
	if g.length < time.Minute {
		return cutOverGoal{limit: searchLimit, cutOvers: 10, reads: 5000, writes: 200}
	}
	return cutOverGoal{
		limit: g.limit(), cutOvers: int(cutOversPerMinute * g.length.Minutes()),
		reads: g.reads / 10, writes: g.writes / 10, faults: int(g.length.Minutes() / 2),
	}
}

// missing says what a run lacks of the goal.
func (g cutOverGoal) missing(s *schedule) (lacks []string) {
	want := func(what string, got, least int64) {
		if got < least {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", got, least, what))
		}
	}
	p := s.p
	want("cut-overs", int64(p.logged(loggedCutOver)), int64(g.cutOvers))
	want("moves of vnodes", int64(s.succeeded(vnodesMoved)), int64(g.cutOvers/10))
	want("moves of shard keys", int64(s.succeeded(keyMoved)), int64(g.cutOvers/10))
	want("reads", p.counted.reads.Load(), g.reads)
	want("writes", p.counted.acknowledged.Load(), g.writes)
	want("writes by SQL", p.sqlWrites.Load(), g.writes/sqlFewer)
	want("times that "+ringBeforeMap.what, int64(s.succeeded(ringBeforeMap.what)), 1)
	for _, fault := range aimedFaults {
		want("times that "+fault.what, int64(s.succeeded(fault.what)), int64(g.faults))
	}
	return lacks
}

// cutOverSeed is by default bounded, so that shards have outboxes, and follows no log, which would hide a stale copy.
func cutOverSeed(t *testing.T) uint64 {
	if seed, given := givenSeed(t); given {
		return seed
	}
	if os.Getenv("RINGSIDE_PROOF") != "" {
		return proofSeeds(t)[0] | 3
	}
	return seedOfMode(t, 3)
}

// proveCutOvers guards P3 and P4 for rows that change their shard while they are read and written.
func proveCutOvers(t *testing.T) {
	rig.Busy(t)
	seed, wanted := cutOverSeed(t), cutOverGoalOf(t)
	s := newCutOverSchedule(t, seed)
	p := s.p
	defer p.keepOutput()
	defer p.end() // also after a Fatal
	defer p.keepState()
	s.start(seed, chosen(t, cutOverLanes(p, aimedFaults, unhurtCutOvers)))
	var checks checkPace
	for begun, told := time.Now(), time.Now(); !t.Failed(); {
		time.Sleep(2 * second)
		if checks.due(p) {
			p.report(p.check())
		}
		past, lacks := time.Since(begun), wanted.missing(s)
		if past > wanted.limit || len(lacks) == 0 {
			break
		}
		if time.Since(told) > 20*second {
			told = time.Now()
			t.Logf("after %v, not yet reached: %q", past.Round(second), lacks)
		}
	}
	s.end()
	if !t.Failed() {
		rig.Within(t, recoverWithin, "the last moves have ended", func() bool { return !s.moving() })
		p.settle()
		p.end()
		p.finalReads()
		p.report(p.check())
		p.c.First().MustRun("move", "verify")
	}
	p.tell()
	t.Logf("%d cut-overs, and:\n%s", p.logged(loggedCutOver), strings.Join(s.happened(), "\n"))
	if lacks := wanted.missing(s); len(lacks) > 0 {
		t.Errorf("too little: %s", strings.Join(lacks, ", "))
	}
}

// Guards the proof of cut-overs: one of its faults gives a stale read if the source may come to an epoch of the former
// map.
//
//  1. Both shards hold their views at epoch 7 for a cut-over.
//  2. The ring changes, in epoch 8. The new shard map is epoch 9.
//  3. The source is released, and a sidecar that is late brings it to epoch 8.
//  4. By that map the rows are still the source's, so their entries are copied to the new cache servers.
//  5. A write by the destination's view, still 7, deletes only the entry on the old server.
//  6. The destination comes to epoch 9, and readers get the copy of step 4.
func TestProofOfCutOversCanFail(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	seed := seedOfMode(t, 3)
	s := newCutOverSchedule(t, seed)
	defer s.p.end() // also after a Fatal
	rig.Must(t, s.p.network.without(failpoint.NewMap))
	s.start(seed, cutOverLanes(s.p, []aimedFault{ringBeforeMap}, 0))
	found := s.awaitViolations()
	t.Logf("after %d cut-overs", s.p.logged(loggedCutOver))
	s.wantOldReads(found)
	if found[0].Kind != history.Stale {
		t.Errorf("want a stale read, got %v", found[0])
	}
}

// newCutOverSchedule starts a cluster in the mode of a seed, and its clients. The caller ends those.
func newCutOverSchedule(t *testing.T, seed uint64) *schedule {
	t.Helper()
	strict, followed := seed%2 == 0, seed%4 < 2
	t.Logf("RINGSIDE_SEED=%d (strict: %v, the log is followed: %v, attached: %v)",
		seed, strict, followed, !shardedByCommand(seed))
	config := proofConfig(strict) + quickPhases
	if !followed {
		config += "invalidation: \"off\"\n"
	}
	tables := func(o *localcluster.Options) { o.Attached = !shardedByCommand(seed) }
	c, r := proofCluster(t, config, withEndpoint, tables)
	if !strict {
		replicate(t, c)
	}
	p := newProof(t, c, r, 0)
	p.weak, p.unfollowed = !strict, !followed
	neverMoved := func(r *row) bool { return ring.NewHasher().Vnode([]byte(strconv.Itoa(r.id))) >= vnodeSlices*sliceSize }
	p.rows = append(p.rows[:hotKeys], slices.DeleteFunc(p.rows[hotKeys:], neverMoved)...)
	p.runSQLWith(cutOverSQLWriters)
	p.runWith(cutOverReaders, cutOverWriters)
	return &schedule{p: p, caches: c.Caches}
}

// cutOverLanes has the movers, the aimed faults, and now and then a fault at any time. Faults that change a sidecar's
// orders are in one lane, since new orders let a driver that is held go on.
func cutOverLanes(p *proof, faults []aimedFault, gap int) []lane {
	lanes := []lane{
		{"vnodes", askAgain, vnodeMover()},
		{"keys", askAgain, keyMover()},
		{"aimed", askAgain, aimInTurn(faults, gap)},
		{"path", 8 * second, (*schedule).hurtPath},
		{"shard path", 30 * second, (*schedule).hurtShardPath},
		{"shard", time.Minute, (*schedule).hurtShard},
	}
	if p.weak {
		lanes = append(lanes, lane{"replica", 30 * second, (*schedule).delayReplica})
	}
	return lanes
}

const vnodesMoved, keyMoved = "vnodes are moved", "a shard key is moved"

// vnodeMover returns a lane that queues moves of one slice after another, each to the shard that it is not on.
func vnodeMover() func(*schedule, *rand.Rand) (string, error) {
	turn := 0
	return func(s *schedule, rnd *rand.Rand) (string, error) {
		first := turn % vnodeSlices * sliceSize
		vnodes := fmt.Sprintf("%d-%d", first, first+sliceSize-1)
		to := s.p.c.Shards[(turn+turn/vnodeSlices)%len(s.p.c.Shards)].Name
		turn++
		admin := s.any(rnd)
		err := s.awaitPlace(admin)
		if err == nil {
			err = s.command(admin, []string{"move", "start", "--vnodes", vnodes, "--to", to, "--rate", moveRate})
		}
		return vnodesMoved + ": " + vnodes + " to " + to, err
	}
}

// keyMover returns a lane that queues moves of hot rows by their shard keys: it pins one elsewhere, or takes that back.
func keyMover() func(*schedule, *rand.Rand) (string, error) {
	pinned := map[string]bool{}
	return func(s *schedule, rnd *rand.Rand) (string, error) {
		key, admin := strconv.Itoa(s.p.rows[rnd.IntN(hotKeys)].id), s.any(rnd)
		what := keyMoved + ": " + key
		if err := s.awaitPlace(admin); err != nil {
			return what, err
		}
		at, err := shardOfUser(admin, key)
		if err != nil {
			return what, err
		}
		move := []string{"override", "set", key, s.p.another(at)}
		if pinned[key] {
			move = []string{"override", "clear", key}
		}
		if err = s.command(admin, move); err == nil {
			pinned[key] = !pinned[key]
		}
		return what, err
	}
}

// awaitPlace waits until fewer than queuedParts are open.
func (s *schedule) awaitPlace(admin *rig.Sidecar) error {
	for {
		page, err := admin.TryPage("/moves")
		if err != nil || len(openPart.FindAllStringIndex(page, -1)) < queuedParts {
			return err
		}
		if !s.pause(askAgain) {
			return errors.New("the run has ended")
		}
	}
}

var openPart = regexp.MustCompile(`"state": ?"(running|waiting)"`)

func shardOfUser(a *rig.Sidecar, id string) (string, error) {
	page, err := a.TryPage("/ring/lookup?key=user:" + id)
	if err != nil {
		return "", err
	}
	var at location
	err = json.Unmarshal([]byte(page), &at)
	return at.Shard, err
}
