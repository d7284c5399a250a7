package handover

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// queues add a job to a queue of each type, and take the oldest one off if the queue is longer than length.
var queues = map[string]func(pipe redis.Pipeliner, n, length int, job string){
	"list": func(pipe redis.Pipeliner, n, length int, job string) {
		if pipe.RPush(ctxb, "queue", job); n >= length {
			pipe.LPop(ctxb, "queue")
		}
	},
	"zset": func(pipe redis.Pipeliner, n, length int, job string) {
		if pipe.ZAdd(ctxb, "queue", redis.Z{Score: float64(n), Member: job}); n >= length {
			pipe.ZPopMin(ctxb, "queue")
		}
	},
	"stream": func(pipe redis.Pipeliner, n, length int, job string) {
		pipe.XAdd(ctxb, &redis.XAddArgs{
			Stream: "queue", MaxLen: int64(length), Approx: true, Values: []string{"job", job},
		})
		if n == 0 {
			pipe.XGroupCreate(ctxb, "queue", "workers", "0")
		}
	},
}

// moveBusyQueue moves a database while a sidecar changes its queue, and a key beside it for each job, some thousand
// times a second. It calls inHold before the last changes are copied, and returns how long commands wait after that.
func moveBusyQueue(f *fleet, kind string, length int, inHold func()) (held time.Duration) {
	cfg := testConfig()
	cfg.HoldPatience = rig.Limit
	c := f.concluder(cfg)
	source := f.in("c1", 1)
	n := 0
	add := func(jobs int) {
		pipe := source.Pipeline()
		for end := n + jobs; n < end; n++ {
			job := fmt.Sprintf(`{"class":"Mailer","args":[%d],"jid":"%x%x"}`, n, rand.Uint64(), rand.Uint64())
			queues[kind](pipe, n, length, job)
			if n >= length {
				pipe.Set(ctxb, fmt.Sprint("job:", n%5000), n, 0)
			}
		}
		_, err := pipe.Exec(ctxb)
		rig.Must(f.t, err)
	}
	for n < length {
		add(1000)
	}
	name := topology.Caller{Sidecar: "busy", Epoch: f.current().Epoch + 1}
	sidecar := f.caller("c1", name)
	h := f.publish(f.current().MoveDatabase(1, "c2")).Handovers[0]
	rig.Await(f.t, "commands are held", func() bool { add(20); return f.step(h) == topology.Held })
	inHold()
	began := time.Now()
	name.Held = []uint64{h.Since}
	sidecar.is(name)
	rig.Await(f.t, "the switch", func() bool { return f.step(h) >= topology.Handed })
	held = time.Since(began)
	if outcomes := f.ended(c); outcomes[0].Cancelled {
		f.t.Errorf("outcomes %+v", outcomes)
	}
	return held
}

// H5: a large key that never stands still does not keep its database from moving.
func TestABusyQueueMoves(t *testing.T) {
	for kind, read := range map[string][]any{
		"list": {"LRANGE", "queue", 0, -1}, "zset": {"ZRANGE", "queue", 0, -1, "WITHSCORES"},
		"stream": {"XRANGE", "queue", "-", "+"},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			f := newWholeFleet(t, []int{1})
			state := func(server string) string {
				client := f.in(server, 1)
				jobs := slices.Sorted(slices.Values(client.Keys(ctxb, "*").Val()))
				return fmt.Sprint(client.Do(ctxb, read...).Val(), jobs, client.MGet(ctxb, jobs...).Val())
			}
			var want string
			moveBusyQueue(f, kind, 30_000, func() { want = state("c1") })
			if got := state("c2"); got != want || len(got) < 1<<20 {
				t.Errorf("the new server has other jobs: %d bytes, want %d", len(got), len(want))
			}
		})
	}
}

// BenchmarkHoldOfABusyQueue reports how long commands wait when a whole database moves with a list, a sorted set or a
// stream of 10,000 to 1,000,000 jobs. The queue keeps changing, so the hand-over copies it once more while they wait.
func BenchmarkHoldOfABusyQueue(b *testing.B) {
	for kind := range queues {
		for _, length := range []int{10_000, 100_000, 1_000_000} {
			b.Run(fmt.Sprint(kind, "/", length), func(b *testing.B) {
				var sum time.Duration
				for b.Loop() {
					sum += moveBusyQueue(newWholeFleet(b, []int{1}), kind, length, func() {})
				}
				b.ReportMetric(float64(sum.Milliseconds())/float64(b.N), "ms-held/op")
			})
		}
	}
}
