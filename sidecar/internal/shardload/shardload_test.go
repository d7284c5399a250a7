package shardload

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/topology"
)

// twoShards has the shards s1, the home shard, and s2, to which an override gives the shard key acme.
func twoShards(t *testing.T) *topology.Topology {
	t.Helper()
	shards := []topology.Shard{{Name: "s1", Weight: 1, DSN: "a"}, {Name: "s2", Weight: 1, DSN: "b"}}
	top, err := topology.Found("id", nil, shards, false)
	if err == nil {
		top, err = topology.SetOverride(top, "acme", "s2")
	}
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func meterOf(top *topology.Topology) *Meter {
	held := &topology.Holder{}
	held.Publish(top)
	return NewMeter(held, heat.NewKeys(256, time.Minute), time.Minute)
}

func row(text, shardKey string) *keyspace.Key {
	key := []byte(shardKey)
	return &keyspace.Key{Text: []byte(text), ShardKey: key, ShardVnode: ring.NewHasher().Vnode(key)}
}

func request(m *Meter, k *keyspace.Key, times int) {
	for range times {
		m.Count(k)
	}
	if !k.Home {
		m.keys.Add(k.ShardKey, float64(times), m.opened)
		m.SampleRow(k, float64(times), m.opened)
	}
}

func TestAllSidecarsAreCountedExactly(t *testing.T) {
	t.Parallel()
	top := twoShards(t)
	user, setting := row("user:7", "7"), row("setting:1", "1")
	setting.Home = true
	answers := map[string]Answer{"garbled": {Vnodes: []byte{0xff, 0xff, 0x7f, 1}}}
	for name, times := range map[string]int{"busy": 1000, "quiet": 1, "idle": 0} {
		m := meterOf(top)
		request(m, user, 7*times)
		request(m, setting, 5*times)
		for _, text := range []string{"order:acme:1", "order:acme:2", "order:acme:3"} {
			request(m, row(text, "acme"), times)
		}
		m.closeInterval(m.opened.Add(time.Second))
		sent, err := json.Marshal(m.answer(Question{Period: time.Second}, m.opened))
		var a Answer
		if err != nil || json.Unmarshal(sent, &a) != nil {
			t.Fatal(err, string(sent))
		}
		answers[name] = a
	}
	got := Sum(top, answers, []string{"old"})
	want := Load{
		Seconds: 1, Vnodes: make([]float64, ring.Vnodes), Fixed: []float64{5005, 3003}, Home: 5005, Sidecars: 3,
		Silent: []string{"garbled", "old"}, Keys: []Key{
			{ShardKey: "7", Row: "user:7", Vnode: user.ShardVnode, Requests: 7007},
			{ShardKey: "acme", Vnode: row("", "acme").ShardVnode, Override: "s2", Requests: 3003},
		},
	}
	if want.Vnodes[user.ShardVnode] = 7007; !reflect.DeepEqual(got, want) {
		got.Vnodes = slices.DeleteFunc(got.Vnodes, func(n float64) bool { return n == 0 })
		t.Errorf("%+v", got)
	}
}

func TestAnAnswerCoversItsPeriod(t *testing.T) {
	t.Parallel()
	top, k := twoShards(t), row("user:7", "7")
	m := meterOf(top)
	const every = 10*time.Second + time.Millisecond // a ticker is never exact
	for n := range 20 {
		request(m, k, n)
		m.closeInterval(m.opened.Add(every))
	}
	request(m, k, 1000)
	for _, test := range []struct {
		q                 Question
		requests, seconds float64
	}{
		{Question{Period: 10 * time.Second}, 19, 10},
		{Question{Period: 30 * time.Second}, 19 + 18 + 17, 30},
		{Question{Period: 10 * time.Second, UpToNow: true}, 1019, 12},
		{Question{Period: time.Hour}, 154, 110},
	} {
		l := Sum(top, map[string]Answer{"a1": m.answer(test.q, m.opened.Add(2*time.Second))}, nil)
		if l.Vnodes[k.ShardVnode] != test.requests || math.Round(l.Seconds) != test.seconds {
			t.Errorf("%+v: %v requests in %v s", test.q, l.Vnodes[k.ShardVnode], l.Seconds)
		}
	}
}

func TestCountingAllocatesNothing(t *testing.T) {
	m := meterOf(twoShards(t))
	plain, pinned := row("user:7", "7"), row("order:acme:1", "acme")
	allocations := testing.AllocsPerRun(100, func() {
		m.Count(plain)
		m.Count(pinned)
		m.SampleRow(plain, 1, m.opened)
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

// With fewer requests than vnodes, a plan by the bare counts moves a fraction of the load that it means to.
func TestAPlanByExpectedLoadMovesWhatItMeansTo(t *testing.T) {
	t.Parallel()
	owners := make([]uint16, ring.Vnodes) // s1 has all vnodes, and all are equally popular
	l := Load{Vnodes: make([]float64, ring.Vnodes), Fixed: make([]float64, 2)}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		l.Vnodes[random.IntN(ring.Vnodes)]++
	}
	moved := func(l Load) float64 {
		shards := []ring.Node{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}}
		planned, err := ring.PlanShardsByLoad(owners, shards, l.Vnodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		return ring.Share(ring.Counts(planned, 2)[1])
	}
	expected := l.Expected(owners)
	if bare, pooled := moved(l), moved(expected); bare > 0.2 || math.Abs(pooled-0.5) > 0.04 {
		t.Errorf("of the load, the bare counts move %.2f and the expected ones %.2f; want 0.5", bare, pooled)
	}
	if sum := expected.ByShard(owners)[0]; math.Abs(sum-20_000) > 0.01 {
		t.Errorf("the shard's sum has become %v", sum)
	}
}
