package sql

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// The benchmarks of this file give the sidecar the real result_ttl, and scale time on the cache server.

// age lets time pass for the results on the cache server.
func (c *livesCluster) age(by time.Duration) {
	c.Helper()
	const script = `for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
			redis.call('PEXPIRE', key, redis.call('PTTL', key) - ARGV[2])
		end
		return 0`
	rig.Must(c, c.redis.Client.Eval(c.Context(), script, nil, resultNames, by.Milliseconds()).Err())
}

// BenchmarkResultLives fails unless result_ttl: 6h leaves at most half of the misses of 10m. Twelve reads a second
// choose among 100,000 rows by Zipf's law. Both runs begin cold and last for whole lives.
func BenchmarkResultLives(b *testing.B) {
	short := zipfMisses(b, "10m", time.Hour, time.Minute)
	long := zipfMisses(b, "6h", 6*time.Hour, 10*time.Minute)
	b.ReportMetric(100*short, "%misses-10m")
	b.ReportMetric(100*long, "%misses-6h")
	if long > short/2 {
		b.Errorf("%.3f of the reads miss with 6h, and %.3f with 10m; want at most half", long, short)
	}
}

// zipfMisses returns the share of the reads that do not hit in a scaled time, which passes in steps.
func zipfMisses(b *testing.B, ttl string, lasts, step time.Duration) float64 {
	const rows, perSecond, clients, batch = 100_000, 12, 4, 30
	p := resultsPlan(1, 1)
	p.schema += fmt.Sprintf(`; create table author (id int primary key, name text);
		insert into author select i, md5(i::text) from generate_series(1, %d) i; analyze author`, rows)
	p.endpoint = []string{"cached_tables: [author, notes]"}
	p.viewTTL = "3s"
	c := startLives(b, p, 512<<20, "result_ttl: "+ttl, "result_rate: 64MiB") // the rate is scaled with the time
	draw := zipf(rows)
	var wires [clients]*wire
	for i := range wires {
		wires[i] = dial(b, c.endpoint())
		wires[i].ask(msgParse("name", "select name from author where id = $1"), msgSync)
	}
	reads, before := 0, resultHits(c.First())
	for at := time.Duration(0); at < lasts; at += step {
		for range int(step.Seconds()) * perSecond / (clients * batch) {
			for _, w := range wires {
				var messages []pgproto3.FrontendMessage
				for range batch {
					messages = append(messages, msgBind("", "name", fmt.Sprint(draw())), msgExecute("", 0), msgSync)
				}
				w.send(messages...)
			}
			for _, w := range wires {
				for range batch {
					rig.Must(b, containsAll("an answer", w.until("Ready"), "SELECT 1"))
				}
			}
			reads += clients * batch
		}
		c.age(step)
	}
	return 1 - (resultHits(c.First())-before)/float64(reads)
}

// zipf returns a generator of the numbers 1 to n, of which k comes in proportion to 1/k. rand.Zipf lacks that exponent.
func zipf(n int) func() int {
	random, sums := rand.New(rand.NewPCG(1, 2)), make([]float64, n+1)
	for k := 1; k <= n; k++ {
		sums[k] = sums[k-1] + 1/float64(k)
	}
	return func() int {
		k, _ := slices.BinarySearch(sums, random.Float64()*sums[n])
		return max(k, 1)
	}
}

// BenchmarkResultsAfterABurst fails if result_ttl: 6h keeps new results from a noeviction server for longer than 10m
// does, after results that nobody reads again have filled it, or if a client's write is refused then.
func BenchmarkResultsAfterABurst(b *testing.B) {
	const maxmemory, size = 8 << 20, 30_000
	shutOut := map[string]time.Duration{}
	for _, ttl := range []string{"10m", "6h"} {
		c := startLives(b, resultsPlan(1, 1), maxmemory, "result_ttl: "+ttl)
		// A refusal may be due to what was stored in the same second, so only two seconds of them show a full server.
		takesMore := func() bool { return c.storesWithin(2*time.Second, size) }
		for takesMore() {
		}
		c.fillTo(c.usedMemory() + maxmemory/8)
		c.onCaches("EVAL", "return redis.call('DEL', unpack(redis.call('KEYS', 'plain:*')))", 0)
		for shutOut[ttl] < time.Hour && !takesMore() {
			c.age(time.Minute)
			shutOut[ttl] += time.Minute
		}
		b.ReportMetric(shutOut[ttl].Minutes(), "min-shut-out-"+ttl)
	}
	if shutOut["10m"] == 0 || shutOut["6h"] > shutOut["10m"] {
		b.Errorf("new results were kept out for %v; want that the burst fills the server, and no longer with 6h", shutOut)
	}
}

// storesWithin offers results that nobody reads again, and reports whether one is stored within a time.
func (c *livesCluster) storesWithin(limit time.Duration, size int) bool {
	const pause = 50 * time.Millisecond
	for began := time.Now(); time.Since(began) < limit; time.Sleep(pause) {
		if c.storeUnread(size) {
			return true
		}
	}
	return false
}

// BenchmarkResultsWithoutMaxmemory fails if results with result_ttl: 6h could take more than result_rate stores in
// 10m. Plain keys stand in for the results with long lives, which would take minutes to store. The others are stored at
// the full rate, and each second of that holds its bytes for as long as they live (Little's law).
func BenchmarkResultsWithoutMaxmemory(b *testing.B) {
	const rate, size, measured = 64 << 10, 1500, 10 * time.Second
	const quota = rate * 600
	c := startLives(b, resultsPlan(1, 1), 0, "result_ttl: 6h", "result_rate: 64KiB")
	c.awaitNewLife(5*time.Hour, 6*time.Hour)
	c.fillTo(quota/3 + 1<<20)
	c.awaitNewLife(0, 10*time.Minute)
	for c.storeUnread(20 * size) { // uses up what the rate has saved
	}
	earlier, began := c.keys(resultNames), time.Now()
	for time.Since(began) < measured {
		c.storeUnread(size)
	}
	took, held, stored := time.Since(began), float64(quota/3), 0.0
	for name, key := range c.keys(resultNames) {
		if _, old := earlier[name]; !old {
			life := math.Ceil(key.life.Minutes()) * 60
			held += float64(key.size) * life / took.Seconds()
			stored += float64(key.size) / took.Seconds()
		}
	}
	b.ReportMetric(held/quota, "of-quota")
	b.ReportMetric(stored/rate, "of-rate")
	if held > quota || stored < rate/2 {
		b.Errorf("at %.0f bytes a second, results would hold %.0f bytes; want about %d, and at most %d",
			stored, held, rate, quota)
	}
}
