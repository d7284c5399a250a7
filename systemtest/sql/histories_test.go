package sql

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P10: concurrent transactions on several shards keep the invariants that they keep on one server, and get no
// error, whichever step of their commits is late.
//
// RINGSIDE_SEED chooses other tables, shards, statements and protocols. It does not fix how the clients interleave.
func TestConcurrentHistories(t *testing.T) {
	t.Parallel()
	rig.Busy(t)
	seed := rig.Seed(t)
	delayer := newCommitDelayer(seed)
	c := startForHistories(t, delayer.tap)
	suite := historySuite{
		historySetting: historySetting{dsns: c.endpoints(), seed: seed, turns: rig.Size(1, 2), ids: &unusedIDs{cluster: c}},
		delayer:        delayer,
		rounds:         rig.Size(1, 3),
		mixed:          rig.Size(false, true),
	}

	t.Run("one server", func(t *testing.T) {
		createSingleServer(c.handle(t), "single").exec(tables + ";" + historySchema() + historyForeignKey)
		control := suite
		control.consistent = true
		control.delayer = newCommitDelayer(seed) // of no relay
		// Index scans make each UPDATE lock its rows in the order of their ids. A shard has only one of those rows.
		control.dsns = []string{singleServer(c, "single") + "&enable_seqscan=off&enable_bitmapscan=off&jit=off"}
		control.run(t, historyWorkloads)
	})
	t.Run("cluster", func(t *testing.T) {
		suite.consistent = true
		suite.runOnCluster(t, c.handle(t), historyWorkloads)
	})
	withoutSetting := rig.Size(workloadsOf(readsBothWays), workloadsOf(readsBothWays, readsByDefault))
	t.Run("without consistent_reads", func(t *testing.T) {
		c := c.handle(t)
		c.Plan.SQL = append(c.Plan.SQL, "consistent_reads: false")
		for _, s := range c.Sidecars {
			s.MustStop()
			s.MustStart()
		}
		c.AwaitMembers()
		suite.consistent = false
		suite.runOnCluster(t, c, withoutSetting)
	})
}

// A historySuite runs workloads under each delay.
type historySuite struct {
	historySetting
	cluster *cluster // nil: one server
	delayer *commitDelayer
	rounds  int  // of each workload under each delay
	mixed   bool // the workloads also run beside each other
}

// run runs each workload by itself, where no wait for an unrelated commit can hide a wait that is missing. It reports
// false if -run has left a workload out.
func (s historySuite) run(t *testing.T, workloads []historyWorkload) (complete bool) {
	started := 0
	for _, w := range workloads {
		t.Run(w.name, func(t *testing.T) {
			started++
			if s.cluster != nil {
				resumeResults(s.cluster.handle(t))
			}
			h := s.newHistory(t)
			s.delayer.eachStep(t, func(step string) {
				h.delayed = step
				for range s.rounds {
					w.round(h)
				}
			})
		})
	}
	if s.mixed {
		t.Run("mixed", func(t *testing.T) { s.runMixed(t, workloads) })
	}
	return started == len(workloads)
}

// runMixed runs several workloads at once, on the same tables. One transaction keeps its locks for longer than
// lock_wait, which is no deadlock.
func (s historySuite) runMixed(t *testing.T, workloads []historyWorkload) {
	const atOnce, stall = 5, 4 * time.Second
	random := rand.New(rand.NewPCG(s.seed, 1))
	s.delayer.eachStep(t, func(step string) {
		var all sync.WaitGroup
		for i, chosen := range random.Perm(len(workloads))[:atOnce] {
			all.Go(func() {
				t.Run(workloads[chosen].name, func(t *testing.T) {
					h := s.newHistory(t)
					h.delayed = step
					if i == 0 {
						h.stall.Store(int64(stall))
					}
					for range s.rounds {
						workloads[chosen].round(h)
					}
				})
			})
		}
		all.Wait()
	})
}

// runOnCluster also makes sure that the caches and the relays have taken part.
func (s historySuite) runOnCluster(t *testing.T, c *cluster, workloads []historyWorkload) {
	s.cluster = c
	resumeResults(c)
	var rows, results float64 // hits of the workloads
	for _, sidecar := range c.Sidecars {
		reader := newResultReader(t, sidecar, "app")
		for _, table := range historyResults {
			// After earlier workloads, the tuner may have left only the reads by keyed columns cached.
			read := "select n from " + table + " where grp = 0"
			reader.hit("", read)
			newResultReader(t, sidecar, "app").awaitRoute("; its result is cached", read)
		}
		results -= resultHits(sidecar)
	}
	share := watchPlainShare(c)
	if complete := s.run(t, workloads); !complete {
		return
	}
	share.wantBothWays()
	s.delayer.wantEachDelayed(t)
	for _, sidecar := range c.Sidecars {
		rows += cachedReads(sidecar)
		results += resultHits(sidecar)
	}
	t.Logf("%v answers from cached rows, and %v from cached results", rows, results)
	if results == 0 {
		t.Error("no cached result has answered")
	}
	if rows == 0 && !s.consistent { // with consistent_reads, a SELECT uses no cached row
		t.Error("no cached row has answered")
	}
}
