package operator

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/check"
	"ringside/internal/finding"
	"ringside/internal/pgpool"
	"ringside/shard/catalog"
	"ringside/shard/cdc"
	"ringside/shard/mover"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// wantProblems fails unless there is one problem for each text, which begins with it and has a cure.
func wantProblems(t *testing.T, name string, got []admin.Problem, want ...string) {
	t.Helper()
	want = slices.DeleteFunc(want, func(text string) bool { return text == "" })
	if !slices.EqualFunc(got, want, func(p admin.Problem, text string) bool {
		return strings.HasPrefix(p.String(), text) && p.Cure != ""
	}) {
		t.Errorf("%s: %q, want %q", name, got, want)
	}
}

func TestEachFaultOfAPoolIsReportedOnce(t *testing.T) {
	since, now := time.Unix(1, 0), time.Unix(100, 0)
	for name, c := range map[string]struct {
		pool     origin.PoolStats
		shortage finding.Finding
		silent   bool
		want     string
	}{
		"an error that has passed": {pool: origin.PoolStats{LastError: "reset"}},
		"stopped": {pool: origin.PoolStats{DownSince: since, LastError: "shard s1: refused", LastShed: now},
			want: "shard s1 is down: refused; start its server"},
		"frozen": {silent: true, want: "shard s1 is down: it does not answer"},
		"down because of its set-up": {pool: origin.PoolStats{DownSince: since, LastError: "no role", SetupError: "no role"},
			want: "shard s1 is down: no role; correct"},
		"down because of its password": {
			pool: origin.PoolStats{DownSince: since, LastError: "(SQLSTATE 28P01)", SetupError: "(SQLSTATE 28P01)"},
			want: "shard s1 is down: (SQLSTATE 28P01); put the role's password into the shard's dsn"},
		"down, with a deeper cause": {
			pool: origin.PoolStats{DownSince: since, LastError: "not set up", SetupError: "no right"},
			want: "the set-up of shard s1 fails: no right"},
		"up, with a failing upgrade": {pool: origin.PoolStats{LastError: "no right", SetupError: "no right"},
			want: "the set-up of shard s1 fails: no right"},
		"too few slots": {pool: origin.PoolStats{Shortfall: 1}, silent: true,
			shortage: finding.Finding{Cause: "they take turns", Fix: "raise the budget"},
			want:     "shard s1 has too few connections: they take turns; raise the budget"},
		"shedding": {pool: origin.PoolStats{LastShed: now, Diagnosis: origin.LongTransaction},
			want: "shard s1 sheds requests: clients get OVERLOADED, because a transaction stays open; let it end, or " +
				"roll it back with `select pg_terminate_backend(PID)` on that shard; `ringside nodes`"},
		"shedding behind a known process": {
			pool: origin.PoolStats{LastShed: now, Diagnosis: origin.LongTransaction,
				Activity: pgpool.Activity{Blocker: pgpool.Process{PID: 42}}},
			want: "shard s1 sheds requests: clients get OVERLOADED, because a transaction stays open; let it end, or " +
				"roll it back with `select pg_terminate_backend(42)` on that shard"},
		"shed long ago": {pool: origin.PoolStats{LastShed: since}},
	} {
		c.pool.Name = "s1"
		wantProblems(t, name, poolProblems(c.pool, c.shortage, c.silent, now), c.want)
	}
}

func TestIsSilent(t *testing.T) {
	for _, c := range []struct {
		silence, viewTTL   time.Duration
		catalogFails, want bool
	}{
		{2 * time.Second, time.Second, false, false},
		{3 * time.Second, time.Second, false, true},
		{2 * time.Second, time.Second, true, true},
		{4 * time.Second, 10 * time.Second, true, false},
	} {
		if isSilent(c.silence, c.viewTTL, c.catalogFails) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestACatalogOnAShardThatIsDownIsNoSecondProblem(t *testing.T) {
	down := func() []admin.Problem {
		return poolProblems(origin.PoolStats{Name: "s1"}, finding.Finding{}, true, time.Now())
	}
	failure := errors.New("timeout")
	wantProblems(t, "one server", withCatalogFailure(down(), failure, []string{"s1"}),
		"shard s1 is down: it does not answer. The catalog cannot be asked either")
	wantProblems(t, "two servers", withCatalogFailure(down(), failure, []string{"s2"}),
		"shard s1 is down", "the catalog cannot be asked")
}

func TestOnlyTheFirstSidecarsWithOtherKeyspacesAreNamed(t *testing.T) {
	got := keyspacesProblem("self", strings.Fields("a b c d e f g h i j k l")).What
	if got != "the keyspaces of a, b, c, d, e, f, g, h, i, j and 2 more differ from those of self" {
		t.Error(got)
	}
}

func TestCacheFindings(t *testing.T) {
	const mib = 1 << 20
	type condition = reconcile.Condition
	usage := func(usedMiB float64, policy string) cache.Usage {
		return cache.Usage{Used: int64(usedMiB * mib), Max: 100 * mib, Policy: policy}
	}
	evicting := condition{Usage: usage(100, "allkeys-lru"), EvictedLately: 5}
	for name, c := range map[string]struct {
		server           topology.Cache
		fault            string
		now              condition
		problem, warning string
	}{
		"well":             {now: condition{Usage: usage(50, "noeviction")}},
		"one failed probe": {fault: "timeout", now: condition{Failures: 1, Silence: time.Second}},
		"stopped": {fault: "cache server c1: refused", now: condition{Failures: 2},
			problem: "cache server c1 is down: refused; start it at h1:1"},
		"stopped with its keys": {
			server: topology.Cache{PlainKeys: topology.Keep}, fault: "refused", now: condition{Failures: 2},
			problem: "cache server c1 is down: refused; start it at h1:1. Its plain keys stay"},
		"frozen, with a long timeout": {now: condition{Silence: 3 * time.Second},
			problem: "cache server c1 is down: it does not answer"},
		"a script": {fault: "BUSY", now: condition{Failures: 2, Replies: true, Busy: true},
			problem: "cache server c1 is busy: BUSY"},
		"a wrong password": {fault: "WRONGPASS", now: condition{Failures: 2, Replies: true},
			problem: "cache server c1 refuses the sidecars: WRONGPASS"},
		"a replica":             {now: condition{Refuses: "READONLY"}, problem: "cache server c1 is a read-only replica"},
		"a full disk":           {now: condition{Refuses: "MISCONF"}, problem: "cache server c1 refuses writes (MISCONF)"},
		"full":                  {now: condition{Refuses: "OOM"}, problem: "cache server c1 is full"},
		"room for a probe only": {now: condition{Usage: usage(99.9, "noeviction")}, problem: "cache server c1 is full"},
		"no key has a TTL":      {now: condition{Usage: usage(99.9, "volatile-lru")}, problem: "cache server c1 is full"},
		"nearly full":           {now: condition{Usage: usage(95, "noeviction")}, warning: "cache server c1 is nearly full"},
		"a cache at its limit":  {now: condition{Usage: usage(100, "allkeys-lru")}},
		"a cache that evicts":   {now: evicting, warning: "cache server c1 evicts keys: 5 in"},
		"the only one evicts": {server: topology.Cache{Kept: topology.OnlyServer}, now: evicting,
			warning: "cache server c1 evicts keys"},
		"it evicts with AOF": {server: topology.Cache{Kept: topology.HasAOF}, now: evicting,
			warning: "cache server c1 is full and evicts keys that must be kept"},
		"it evicts what is kept": {server: topology.Cache{PlainKeys: topology.Keep}, now: evicting,
			warning: "cache server c1 is full and evicts keys that must be kept"},
		"it has got more memory": {server: topology.Cache{PlainKeys: topology.Keep},
			now: condition{Usage: usage(50, "allkeys-lru"), EvictedLately: 5}},
	} {
		top := withDatabases(t)
		server := top.Caches[0]
		server.PlainKeys, server.Kept, c.now.RunID = c.server.PlainKeys, c.server.Kept, server.RunID
		f := cacheFindings(top, &server, admin.ServerProgress{Name: "c1", Well: c.fault == "", Fault: c.fault}, c.now)
		wantProblems(t, name, f.Problems, c.problem)
		wantProblems(t, name, f.Warnings, c.warning)
	}
}

func TestAFullServerGetsNoAdviceThatWouldBeRefused(t *testing.T) {
	settled, err := topology.Found(topology.NewID(), withDatabases(t).Content().Caches, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	unadopted, err := topology.BeginAdoption(settled)
	if err != nil {
		t.Fatal(err)
	}
	for top, adds := range map[*topology.Topology]bool{settled: true, unadopted: false} {
		if cure := moreMemory(top, &top.Caches[0]); strings.Contains(cure, "cache add") != adds {
			t.Errorf("unadopted: %v, and the cure is %q", top.Unadopted(), cure)
		}
	}
}

func TestAHandoverThatFailsIsStuckOnlyAfterAWhile(t *testing.T) {
	top := withDatabases(t)
	p := admin.Progress{Handovers: []admin.HandoverProgress{
		{From: "c1", Fault: "NOPERM", Stopped: true}, {From: "c2", Fault: "timeout"}, {From: "c3"},
	}}
	const stopped = "the hand-over from c1 is stopped: NOPERM; fix that " +
		"(see docs/operate/runbook.md#a-change-of-the-cache-servers-is-stuck), or run `ringside cache cancel`"
	wantProblems(t, "at once", ringProblems(top, p, time.Second), stopped)
	wantProblems(t, "later", ringProblems(top, p, time.Minute), stopped, "the hand-over from c2 is stuck: timeout")
}

func TestInvalidationFindings(t *testing.T) {
	stalled := cdc.State{Role: cdc.StandBy, Degraded: true, Stalled: 4 * time.Second, Reason: "lag"}
	for name, c := range map[string]struct {
		state            cdc.State
		silence          time.Duration
		problem, warning string
	}{
		"well":                {state: cdc.State{Role: cdc.Active}},
		"stalled":             {state: stalled, problem: "invalidation is degraded on shard s1"},
		"the shard is silent": {state: stalled, silence: 2 * time.Second},
		"a setting": {state: cdc.State{Role: cdc.Off, Advice: "set it"},
			problem: "invalidation is off on shard s1"},
		"a keyspace": {state: cdc.State{Left: map[string]string{"k": "no identity: alter table"}},
			problem: "invalidation is off for keyspace k on shard s1"},
		"WAL": {state: cdc.State{WALStatus: "unreserved"}, problem: "the replication slot on shard s1 is near its limit"},
		"a new slot": {state: cdc.State{Role: cdc.Active, SlotLostAgo: time.Minute},
			warning: "the replication slot on shard s1 was lost"},
		"a new slot, long ago": {state: cdc.State{Role: cdc.Active, SlotLostAgo: time.Hour}},
	} {
		c.state.Shard = "s1"
		f := invalidationFindings(c.state, c.silence)
		wantProblems(t, name, f.Problems, c.problem)
		wantProblems(t, name, f.Warnings, c.warning)
	}
}

func TestOnlyFaultsThatAffectStatementsAreProblems(t *testing.T) {
	got := fitnessFindings([]fitness.Fault{
		{Shard: "s2", Finding: check.Finding{Kind: check.Differs, Level: check.Wrong, Message: "users differs"}},
		{Shard: "s1", Finding: check.Finding{Kind: check.NoPrimaryKey, Level: check.Immovable, Message: "no key", Cure: "add one"}},
	})
	wantProblems(t, "problems", got.Problems, "users differs")
	wantProblems(t, "warnings", got.Warnings, "shard s1: no key: no rows can move meanwhile; add one")
}

func TestAnUnfitTableHasACommandAsItsFix(t *testing.T) {
	detach := "run " + check.DetachCommand("public.t")
	for _, c := range []struct {
		kind         check.Kind
		object, want string
	}{
		{check.NotATable, "", "make it an ordinary, logged table again, or " + detach},
		{check.OtherGuard, "", detach},
		{check.OtherGuard, "ringside_vnode", "its own fix"},
	} {
		found := check.Finding{
			Kind: c.kind, Level: check.Wrong, Table: "public.t", Object: c.object, Message: "unfit", Cure: "its own fix",
		}
		got := fitnessFindings([]fitness.Fault{{Shard: "s1", Finding: found}})
		wantProblems(t, string(c.kind), got.Problems, "shard s1: unfit; "+c.want)
	}
}

func TestMoveFindings(t *testing.T) {
	now := time.Unix(10_000, 0)
	wantProblems(t, "held up", stallProblems(mover.Stall{Move: 3, Why: "a lock", Since: now.Add(-time.Second)}, now))
	wantProblems(t, "stuck", stallProblems(mover.Stall{Move: 3, Why: "a lock", Since: now.Add(-time.Minute)}, now),
		"move 3 is stuck: a lock; fix that (see docs/operate/runbook.md#a-move-is-stuck), "+
			"or run `ringside move cancel 3`")

	done := catalog.Part{Move: 3, State: catalog.PartDone}
	failed := func(move int64, ago time.Duration) catalog.Part {
		return catalog.Part{Move: move, State: catalog.PartFailed, Ended: now.Add(-ago)}
	}
	for name, c := range map[string]struct {
		parts            []catalog.Part
		problem, warning string
	}{
		"none":           {},
		"cancelled":      {parts: []catalog.Part{{Move: 3, State: catalog.PartCancelled}}},
		"failed":         {parts: []catalog.Part{done, failed(3, time.Minute)}, problem: "move 3 has failed"},
		"long ago":       {parts: []catalog.Part{failed(3, time.Hour)}, warning: "move 3 has failed"},
		"an earlier one": {parts: []catalog.Part{done, failed(2, time.Minute)}},
	} {
		f := failedMoveFindings(c.parts, now)
		wantProblems(t, name, f.Problems, c.problem)
		wantProblems(t, name, f.Warnings, c.warning)
	}
}

func TestWarningsOfEventsPass(t *testing.T) {
	now := time.Unix(10_000, 0)
	recent, old := now.Add(-time.Minute), now.Add(-time.Hour)
	wantProblems(t, "emptied",
		emptiedWarnings([]handover.Emptying{{Server: "c1", Keys: 7, At: recent}, {Server: "c2", Keys: 1, At: old}}, now),
		"cache server c1 was emptied: it is disposable and was unreachable, so its 7 plain keys were deleted 1m0s ago")
	spread, whole := withDatabases(t), withDatabases(t, topology.Database{Number: 0, Server: "c1"})
	wantProblems(t, "CROSSSLOT", crossSlotWarnings(spread, recent, now), "clients have lately got CROSSSLOT")
	wantProblems(t, "long ago", crossSlotWarnings(spread, old, now))
	wantProblems(t, "never", crossSlotWarnings(spread, time.Time{}, now))
	wantProblems(t, "cured", crossSlotWarnings(whole, recent, now))
}
