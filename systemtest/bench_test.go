package systemtest

import (
	"testing"
	"time"

	"ringside/internal/local/localcluster"
)

// These benchmarks run the scenarios of the tests, with the default view_ttl, and fail when a time or a rate is over
// its bound. They need a machine with nothing else to do. Each runs its scenario once on a cluster of its own, whatever
// b.N is: use -benchtime 1x, and -count for more runs.

// atMost reports a figure, and fails the benchmark if it is over the bound.
func atMost(b *testing.B, unit string, got, bound float64) {
	b.Helper()
	b.ReportMetric(0, "ns/op") // leaves it out: most of the time goes to starting a cluster
	b.ReportMetric(got, unit)
	if got > bound {
		b.Errorf("%s is %.4g; the bound is %.4g", unit, got, bound)
	}
}

// within is atMost for a time, which it reports in milliseconds.
func within(b *testing.B, name string, got, bound time.Duration) {
	b.Helper()
	atMost(b, name+"-ms", 1000*got.Seconds(), 1000*bound.Seconds())
}

// Guards P5: with no deadline missed, a cold row costs one query however many clients read it.
func BenchmarkColdReaders(b *testing.B) {
	c := own(b, logStatements)
	c.awaitFollowers(b, c.Sidecars...)
	atMost(b, "rows-loaded-twice", float64(fiftyColdReaders(b, c, 1, 40)+fiftyColdReaders(b, c, 2, 40)), 0)
	atMost(b, "herd-loads/row", herd(b, c), 1.05)
}

// Guards P6: pressure on a shard makes no server look down, and closed sessions are soon gone from its list.
func BenchmarkSessionsUnderPressure(b *testing.B) {
	within(b, "over-budget", sessionsUnderPressure(b, own(b, logStatements)), time.Second)
}

// A sidecar with nothing under way exits well before its 10 s for draining are over.
func BenchmarkGracefulStop(b *testing.B) {
	within(b, "exit", gracefulStop(b, own(b, logStatements)), 8*time.Second)
}

// A change made past ringside is seen within a few milliseconds, and within two seconds when its follower dies.
func BenchmarkInvalidation(b *testing.B) {
	const (
		usual    = 10 * time.Millisecond // "a few milliseconds"
		lagLimit = 2 * time.Second       // from which on a shard counts as degraded
	)
	other := newBystander(b, followedCluster(b, ""))
	p50, p99 := other.oneAtATime(b, 200)
	within(b, "update-p50", p50, usual)
	within(b, "update-p99", p99, lagLimit)
	within(b, "insert-p50", other.insertsAndDeletes(b), usual)
	fresh, followed := other.killFollower(b)
	within(b, "seen-after-kill", fresh, lagLimit)
	within(b, "takeover", followed, 10*time.Second)
}

// Guards P2 and P5: readers hardly notice that a cache server joins or is drained.
func BenchmarkRingChange(b *testing.B) {
	cost := ringChanges(b)
	atMost(b, "p99/calm-p99", cost.slowdown, 2)
	atMost(b, "missed-%", 100*cost.missed, 1)
	atMost(b, "reloaded-%", 100*cost.reloaded, 2)
}

// Guards P7: the rows of a dead cache server are served at once, and the other servers soon take its place.
func BenchmarkCacheServerDies(b *testing.B) {
	slowest, failover := cacheServerDies(b, "")
	within(b, "slowest-read", slowest, 50*time.Millisecond)
	within(b, "failover", failover, 4*time.Second)
}

// Guards P7: a death concerns only the keys of the dead server, and only until shortly after its return.
func BenchmarkServersDie(b *testing.B) {
	seen := underLoad(b, own(b, func(o *localcluster.Options) { o.Config = patient }), think)
	atMost(b, "shed-%", 100*seen.shed, 0.2)
	atMost(b, "other-refusals", float64(seen.refused), 0)
	within(b, "recovery", seen.recovery, 10*time.Second)
}

// While vnodes move, the only error that clients see is TRYAGAIN.
func BenchmarkVnodesMove(b *testing.B) {
	atMost(b, "errors", float64(vnodesMove(b, "")), 0)
}

// While a shard joins and is drained, the only error that clients see is TRYAGAIN.
func BenchmarkShardJoinsAndIsDrained(b *testing.B) {
	atMost(b, "errors", float64(shardJoinsAndIsDrained(b, "")), 0)
}
