package keycopy

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const (
	maxID      = "18446744073709551615-18446744073709551615"
	readByBoth = "xgroup create K g 0; xgroup create K h 0; xreadgroup group g ann count 7 streams K >;" +
		"xreadgroup group g bob streams K >; xreadgroup group h _ count 12 streams K >;"
)

func randomScores(n int) string {
	random := rand.New(rand.NewPCG(1, 2))
	var script strings.Builder
	for i := range n {
		if score := math.Float64frombits(random.Uint64()); !math.IsNaN(score) {
			fmt.Fprintf(&script, "zadd K %v m%d; zadd K %v n%d;", score, i, random.NormFloat64()*1e6, i)
		}
	}
	return script.String()
}

// values are scripts for run.
func values() map[string]string {
	entries := times(1, 20, "xadd K #-0 f v#")
	return map[string]string{
		"empty string":  "set K _",
		"integer":       "set K -12345",
		"binary string": "set K \x00\xff\x80; setrange K 999 \x01",
		"HyperLogLog":   times(1, 4000, "pfadd K e#"),
		"list":          "rpush K _ a a 1 01 \x00\xff _",
		"long list":     times(1, 1500, "rpush K e#"),
		"integer set":   times(-50, 300, "sadd K #"),
		"set":           "sadd K _ \x00\xff;" + times(1, 1500, "sadd K e#"),
		"hash":          "hset K _ _ \x00\xff \xff\x00 n 007",
		"large hash":    times(1, 1500, "hset K f# v#"),
		"edge scores": "zadd K inf a -inf b 0.1 _ 5e-324 \x00\xff 1.7976931348623157e308 c 9007199254740993 d " +
			"-9223372036854775808 e 9223372036854775807 f 1e22 g 1e23 h",
		"random scores":     randomScores(600),
		"negative zero":     "zadd K 1 " + strings.Repeat("m", 100) + " -0 a 0 b; zremrangebyscore K 1 1",
		"stream fields":     "xadd K 0-1 z 1 a 2 z 3; xadd K 5-5 _ _ \x00\xff \xff; xadd K " + maxID + " f v",
		"long stream":       times(1, 1500, "xadd K #-# f v#"),
		"unused stream":     "xgroup create K g $ mkstream; xgroup destroy K g",
		"emptied stream":    entries + "xtrim K maxlen 0",
		"stream counters":   entries + "xdel K 20-0 3-0; xsetid K 99-9 entriesadded 500 maxdeletedid 50-0",
		"groups":            entries + "xgroup create K a 0; xgroup create K _ $; xgroup create K c 4-0 entriesread 4",
		"idle consumers":    entries + "xgroup create K g 0 entriesread 0; xgroup createconsumer K g c",
		"pending":           entries + readByBoth + "xack K g 1-0 9-0; xclaim K g cy 0 4-0 time 1234 retrycount 0",
		"pending, trimmed":  entries + readByBoth + "xtrim K maxlen 5",
		"pending, deleted":  entries + readByBoth + "xdel K 1-0 8-0 20-0",
		"pending, both":     entries + readByBoth + "xdel K 2-0; xtrim K minid 10-0",
		"pending, no entry": entries + readByBoth + "xtrim K maxlen 0",
		"pending, rewound":  entries + readByBoth + "xtrim K maxlen 0; xsetid K 1-0; xadd K 2-0 f new",
		"pending, last ID":  "xadd K " + maxID + " f v; xgroup create K g 0; xreadgroup group g c streams K >",
		"many pending": times(1, 1500, "xadd K #-0 f v") + readByBoth +
			times(1, 1500, "xclaim K g bob 0 #-0 time #000 retrycount #") + "xtrim K maxlen 700",
	}
}

// K1, K2, K3.
func TestCopyIsExact(t *testing.T) { testCopyIsExact(t, newPair(t)) }

func testCopyIsExact(t *testing.T, p pair) {
	readOnly := pair{restricted(t, p.from, "-@write", "-@transaction"), p.to}
	for name, script := range values() {
		for _, pieceBytes := range []int{0, 100} {
			t.Run(fmt.Sprint(name, "/", pieceBytes), func(t *testing.T) {
				p.reset(t)
				run(t, p.from, script)
				pieces := 0
				readOnly.wantExactCopy(t, Options{PieceBytes: pieceBytes, Lease: time.Hour, OnPiece: func() {
					pieces++
					ttl := must(t, p.to.PTTL(t.Context(), staged).Result)
					if ttl <= 30*time.Minute || ttl > time.Hour {
						t.Fatalf("after piece %d the TTL is %v", pieces, ttl)
					}
					do(t, p.to, "expire", staged, 600) // the next piece must renew it
				}})
				if pieces == 0 {
					t.Error("OnPiece was not called")
				}
			})
		}
	}
}

// K2, with every command in a piece of its own.
func TestPiecesOfOneByte(t *testing.T) {
	p := newPair(t)
	for _, name := range []string{"empty string", "integer", "list", "hash", "negative zero", "pending, both"} {
		t.Run(name, func(t *testing.T) {
			p.reset(t)
			run(t, p.from, values()[name])
			p.wantExactCopy(t, Options{PieceBytes: 1})
		})
	}
}

// K7.
func TestPiecesAreBounded(t *testing.T) {
	rig.Soak(t)
	const piece = 64 << 10
	p := newPair(t)
	small, large := strings.Repeat("s", 1<<10), strings.Repeat("L", piece)
	cases := map[string]struct {
		script       string
		readsBounded bool
	}{
		"string":            {fmt.Sprint("setrange K ", 40*piece-1, " x"), true},
		"small elements":    {times(1, 2560, "rpush K "+small), true},
		"large elements":    {times(1, 40, "rpush K "+large), true},
		"large entries":     {times(1, 40, "xadd K # f "+large), true},
		"large members":     {times(1, 40, "zadd K # #"+large), true},
		"small fields":      {times(1, 2560, "hset K # "+small), true},
		"large after small": {times(1, 100, "rpush K #") + times(1, 40, "rpush K "+large), false},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			p.reset(t)
			run(t, p.from, c.script)
			// The servers' own counters measure each round trip.
			meter := func(server *redis.Client, counter string, largest *int) *redis.Client {
				return tapped(t, server, func(_ []redis.Cmder, send func() error) error {
					before := statistic(t, server, counter)
					defer func() { *largest = max(*largest, statistic(t, server, counter)-before) }()
					return send()
				})
			}
			var read, written, pieces int
			metered := pair{
				meter(p.from, "total_net_output_bytes", &read),
				meter(p.to, "total_net_input_bytes", &written),
			}
			result := metered.wantExactCopy(t, Options{PieceBytes: piece, OnPiece: func() { pieces++ }})
			if written > 3*piece/2 || c.readsBounded && read > 3*piece/2 || pieces > 120 {
				t.Errorf("%d pieces; the largest read has %d bytes, the largest write %d", pieces, read, written)
			}
			if result.Bytes < 40*piece || result.Bytes > 41*piece {
				t.Errorf("Bytes = %d, want about %d", result.Bytes, 40*piece)
			}
		})
	}
}

func statistic(t *testing.T, c *redis.Client, name string) (n int) {
	_, value, _ := strings.Cut(must(t, c.Info(t.Context(), "stats").Result), name+":")
	if _, err := fmt.Sscan(value, &n); err != nil {
		t.Fatal(name, err)
	}
	return n
}

// The round trips in doc.go, and no error reply from either server.
func TestSmallKeysAreCheap(t *testing.T) {
	p := newPair(t)
	for kind, grow := range growers() {
		t.Run(kind, func(t *testing.T) {
			p.reset(t)
			run(t, p.from, times(1, 200, grow))
			want, trips := 3, 0
			if kind == "stream" || kind == "hash" && knows(t, p.from, "hpexpiretime") {
				want++
			}
			count := func(_ []redis.Cmder, send func() error) error { trips++; return send() }
			counted := pair{tapped(t, p.from, count), tapped(t, p.to, count)}
			refusals := func() int {
				return statistic(t, p.from, "total_error_replies") + statistic(t, p.to, "total_error_replies")
			}
			before := refusals()
			counted.wantExactCopy(t, Options{})
			if refused := refusals() - before; trips != want || refused != 0 {
				t.Errorf("%d round trips, want %d; %d error replies", trips, want, refused)
			}
		})
	}
}

func TestGoroutinesShareClients(t *testing.T) {
	p := newPair(t)
	run(t, p.from, values()["pending, both"])
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if _, err := Stage(t.Context(), p.from, p.to, key, fmt.Sprint(i), Options{PieceBytes: 100}); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	want := strings.Join(snapshot(t, p.from, key), " ")
	for i := range 8 {
		if got := strings.Join(snapshot(t, p.to, fmt.Sprint(i)), " "); got != want {
			t.Errorf("copy %d is\n%s, want\n%s", i, got, want)
		}
	}
}
