package operator

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/finding"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
)

func TestTheStatusOfACluster(t *testing.T) {
	var (
		down    = admin.Problem{Kind: admin.ShardDown, Subject: "s2", What: "s2 is down"}
		full    = admin.Problem{Kind: admin.CacheFull, Subject: "c1", What: "c1 is full"}
		strays  = admin.Problem{Kind: admin.CacheStrays, Subject: "c1", What: "strays"}
		stuck   = admin.Problem{Kind: admin.MoveStuck, What: "stuck"}
		catalog = admin.Problem{Kind: admin.CatalogDown, What: "no catalog"}
		reload  = admin.Problem{Kind: admin.SidecarReloadFailed, Subject: "a2", What: "a2 has not reloaded"}
	)
	late := func(shard, detail string) admin.Problem {
		return admin.Problem{Kind: admin.InvalidationLate, Subject: shard, What: shard + " is late", Detail: detail}
	}
	standby := admin.Problem{Kind: admin.ShardStandby, Subject: "s1", What: "s1 waits"}
	orphan := func(detail string) admin.Problem {
		return admin.Problem{Kind: admin.ShardOrphan, Subject: "s2", What: "s2 has an orphan", Detail: detail}
	}
	withCatalog := down
	withCatalog.Detail = "timeout" + catalogToo
	has := func(problems ...admin.Problem) sidecarReport {
		return sidecarReport{findings: findings{Problems: problems}, Epoch: 5}
	}
	cutOff := has(down)
	cutOff.Outages = []outage{{admin.ShardDown, "s2"}}
	poller, other := has(catalog), has()
	poller.Outages, other.NoPolls = []outage{{Kind: admin.CatalogDown}}, true
	for name, c := range map[string]struct {
		a1, a2   sidecarReport
		silent   []string
		headline string
		problems []string
	}{
		"well": {a1: has(), a2: has(), headline: "all is well"},
		"the worst first, and each once": {a1: has(full, down), a2: has(down, full),
			headline: "s2 is down; 1 more problem", problems: []string{"s2 is down", "c1 is full"}},
		"one has noticed first": {a1: has(), a2: has(down), headline: "s2 is down", problems: []string{"s2 is down"}},
		"one is cut off": {a1: has(), a2: cutOff,
			headline: "s2 is down for sidecar a2", problems: []string{"s2 is down for sidecar a2 (seen by a2)"}},
		"only one polls the catalog": {a1: other, a2: poller, headline: "no catalog", problems: []string{"no catalog"}},
		"consequences of a missing standby": {
			a1: has(standby, late("s1", ""), orphan("shard s1: lock timeout")), a2: has(standby, late("s2", "")),
			headline: "s1 waits; 1 more problem", problems: []string{"s1 waits", "s2 is late (seen by a2)"}},
		"consequences of a shard": {
			a1: has(withCatalog, late("s1", "")), a2: has(catalog, late("s2", ""), stuck, late("s1", "")),
			headline: "s2 is down; 1 more problem", problems: []string{withCatalog.Statement(), "s1 is late"}},
		"consequences of a cache server": {
			a1: has(full, late("s1", "cache server c1: OOM"), late("s2", "cache server c10: no")), a2: has(full),
			headline: "c1 is full; 1 more problem",
			problems: []string{"c1 is full", "s2 is late: cache server c10: no (seen by a1)"}},
		"a frozen follower": {a1: has(late("s1", ""), late("s2", "")), silent: []string{"a2"},
			headline: "sidecar a2 does not answer, so invalidation is degraded on shards s1, s2", problems: []string{
				"sidecar a2 does not answer, so invalidation is degraded on shards s1, s2: rows are cached only briefly " +
					"until another sidecar becomes the WAL reader",
			}},
		"a failed reload":     {a1: has(), a2: has(reload), headline: reload.What, problems: []string{reload.What}},
		"an epoch on its way": {a1: sidecarReport{Epoch: 6, EpochAge: time.Second}, a2: has(strays), headline: "all is well"},
		"a sidecar that starts": {a1: sidecarReport{findings: has(full).findings, Epoch: 6, EpochAge: time.Hour},
			headline: "c1 is full", problems: []string{"c1 is full"}},
		"this one lags": {a1: has(), a2: sidecarReport{Epoch: 6, EpochAge: time.Minute},
			headline: "sidecar a1 lags behind the cluster",
			problems: []string{"sidecar a1 lags behind the cluster: it is at epoch 5, and others are at 6"}},
		"other keyspaces": {
			a1:       has(admin.Problem{Kind: admin.KeyspacesDiffer, What: "a2 differs"}),
			a2:       has(admin.Problem{Kind: admin.KeyspacesDiffer, What: "a1 differs"}),
			headline: "a2 differs", problems: []string{"a2 differs"}},
	} {
		var a2 sidecarReport // as it arrives
		if encoded, err := json.Marshal(c.a2); err != nil || json.Unmarshal(encoded, &a2) != nil {
			t.Fatalf("%s: %s, %v", name, encoded, err)
		}
		got := clusterView{
			self: "a1", reports: map[string]sidecarReport{"a1": c.a1, "a2": a2}, silent: c.silent,
			degraded: map[string][]string{"a2": {"s1", "s2"}},
		}.status()
		same := func(p admin.Problem, want string) bool { return p.Statement() == want }
		if got.Headline != c.headline || !slices.EqualFunc(got.Problems, c.problems, same) {
			t.Errorf("%s: %q with %q, want %q with %q", name, got.Headline, got.Problems, c.headline, c.problems)
		}
	}
}

func TestAShardThatLetsNoSessionInIsDownOnce(t *testing.T) {
	closed := closedShardProblem("s1", context.DeadlineExceeded)
	down := poolProblems(origin.PoolStats{Name: "s1"}, finding.Finding{}, true, time.Now())
	for want, own := range map[string][]admin.Problem{
		"shard s1 is down: it answers only": nil, "shard s1 is down: it does not answer": down,
	} {
		v := clusterView{self: "a1", reports: map[string]sidecarReport{"a1": {findings: findings{Problems: own}, Epoch: 1}}}
		v.inspected.add(closed)
		wantProblems(t, want, v.status().Problems, want)
	}
}

func TestAShardThatLetsNoSessionInExplainsTheCatalogOnItsServer(t *testing.T) {
	noCatalog := sidecarReport{
		findings: findings{Problems: withCatalogFailure(nil, context.DeadlineExceeded, nil)},
		Epoch:    1,
		Outages:  []outage{{Kind: admin.CatalogDown}},
	}
	for catalogShard, want := range map[string][]string{
		"s1": {"shard s1 is down"},
		"s2": {"shard s1 is down", "the catalog cannot be asked for sidecar a2"},
	} {
		v := clusterView{
			self:          "a1",
			reports:       map[string]sidecarReport{"a1": {Epoch: 1}, "a2": noCatalog},
			catalogShards: []string{catalogShard},
		}
		v.inspected.add(closedShardProblem("s1", context.DeadlineExceeded))
		wantProblems(t, "the catalog is beside "+catalogShard, v.status().Problems, want...)
	}
}

func TestCallersShareOneFetchAndDoNotWaitForAFrozenOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s shared[int64]
		var fetches atomic.Int64
		fetch := func() int64 { return fetches.Add(1) }
		want := func(when string, epoch uint64, value, begun int64) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if got := s.get(ctx, epoch, time.Second, fetch); got != value || fetches.Load() != begun {
				t.Errorf("%s: %d after %d fetches, want %d after %d", when, got, fetches.Load(), value, begun)
			}
		}
		want("at first", 1, 1, 1)
		want("at once", 1, 1, 1)
		want("in a later epoch", 2, 2, 2)

		thaw := make(chan struct{})
		fetch = func() int64 {
			n := fetches.Add(1)
			<-thaw
			return n
		}
		time.Sleep(time.Second)
		want("frozen", 2, 2, 3)
		time.Sleep(lateAnswer)
		want("frozen for long", 2, 0, 3)
		close(thaw)
		want("thawed", 2, 3, 3)
	})
}
