package ids

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// counter is a home shard with one sequence.
type counter struct {
	sync.Mutex
	last, draws int64
	cycle       int64  // 0: it does not
	during      func() // a draw
	err         error
}

func (c *counter) NextValues(_ context.Context, _ string, _ uint32, needed, spare int) (values []int64, err error) {
	c.Lock()
	defer c.Unlock()
	if c.draws++; c.during != nil {
		c.during()
	}
	for i := 0; i < needed+spare && c.err == nil; i++ {
		if c.last++; c.cycle > 0 {
			c.last = (c.last-1)%c.cycle + 1
		}
		values = append(values, c.last)
	}
	return values, c.err
}

func (c *counter) MarkDrawn(context.Context, string, uint32, int64) error { return nil }

func (c *counter) CheckSequences(context.Context, string) error { return nil }

func (c *counter) ColumnSequences(context.Context, string, string) (map[string]uint32, error) {
	return map[string]uint32{"id": 1}, nil
}

type fixture struct {
	*Source
	t     *testing.T
	home  *counter
	clock time.Time
}

// newFixture has the shards s1 of weight 0, and s2 of weight 1, which owns the vnodes below open.
func newFixture(t *testing.T, open int) *fixture {
	t.Helper()
	first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}}, []topology.Shard{
		{Name: "s1", DSN: "postgres://127.0.0.1:1/a", Weight: 1, MaxConnections: 8},
		{Name: "s2", DSN: "postgres://127.0.0.1:1/b", Weight: 1, MaxConnections: 8},
	})
	if err != nil {
		t.Fatal(err)
	}
	owners := make([]uint16, ring.Vnodes)
	for vnode := range open {
		owners[vnode] = 1
	}
	content := first.Content()
	content.ShardMap, content.Shards[0].Weight = topology.Each(owners), 0
	weighted, err := topology.New(content)
	if err != nil {
		t.Fatal(err)
	}
	held := &topology.Holder{}
	held.Publish(weighted)
	f := &fixture{t: t, home: &counter{}, clock: time.Unix(1, 0)}
	f.Source = New(held, f.home)
	f.now = func() time.Time { return f.clock }
	return f
}

func (f *fixture) take(count int, shardKey bool) []int64 {
	r := Request{Sequence: 1, Count: count, ShardKey: shardKey}
	values, err := f.Complete(f.t.Context(), r, f.Begin(r))
	if err != nil || len(values) != count {
		f.t.Errorf("got %d of %d values, and %v", len(values), count, err)
	}
	return values
}

func (f *fixture) makeBusy() (last int64) {
	for range 1000 {
		last = f.take(1, false)[0]
	}
	return last
}

func TestLowDemandLeavesNoGaps(t *testing.T) {
	f := newFixture(t, 0)
	for want := int64(1); want < 500; want++ {
		f.clock = f.clock.Add(2 * lifetime / steadyFrom)
		if got := f.take(1, false)[0]; got != want || f.home.last != want {
			t.Fatalf("got %d with the sequence at %d, want %d", got, f.home.last, want)
		}
	}
}

func TestShortBurstsLeaveNoGaps(t *testing.T) {
	f := newFixture(t, 0)
	for want := int64(1); want < 500; want++ {
		if f.clock = f.clock.Add(lifetime / 40); want%60 == 0 {
			f.clock = f.clock.Add(2 * lifetime)
		}
		if got := f.take(1, false)[0]; got != want || f.home.last != want {
			t.Fatalf("got %d with the sequence at %d, want %d", got, f.home.last, want)
		}
	}
}

func TestSteadyDemandTakesTwoDrawsASecond(t *testing.T) {
	const seconds = 60
	for _, perSecond := range []int{6, 20, 80, 1000} {
		f, last := newFixture(t, 0), int64(0)
		for range seconds * perSecond {
			f.clock = f.clock.Add(time.Second / time.Duration(perSecond))
			last = f.take(1, false)[0]
		}
		if int(f.home.draws) > 2*seconds+min(3*perSecond, 2*busyFrom) || last != int64(seconds*perSecond) {
			t.Errorf("%d a second: %d draws in %d s, and the last id is %d", perSecond, f.home.draws, seconds, last)
		}
	}
}

func TestBlocksGrowWithDemandAndEnd(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"by time": func(f *fixture) { f.clock = f.clock.Add(lifetime) },
		"by Drop": (*fixture).Drop,
		"by Drop during the draw": func(f *fixture) {
			f.home.during = f.Drop
			f.take(maxBlock, false)
		},
	} {
		f := newFixture(t, 0)
		if last := f.makeBusy(); last != 1000 || f.home.draws > busyFrom+20 || f.home.last > last+last/blockShare {
			t.Errorf("%s: %d draws up to %d for the values up to %d", name, f.home.draws, f.home.last, last)
		}
		end(f)
		f.home.last = 0 // as by setval
		if got := f.take(1, false)[0]; got != 1 {
			t.Errorf("%s: got %d from an old block", name, got)
		}
	}
}

func TestNoValueIsHandedOutTwice(t *testing.T) {
	f := newFixture(t, ring.Vnodes/2)
	got := make([][]int64, 8)
	var takers sync.WaitGroup
	for i := range got {
		takers.Go(func() {
			for range 300 {
				got[i] = append(got[i], f.take(1+i%3, i%2 == 0)...)
			}
		})
	}
	takers.Wait()
	all := slices.Concat(got...)
	if slices.Sort(all); len(slices.Compact(slices.Clone(all))) != len(all) {
		t.Error("a value was handed out twice")
	}
	if slices.ContainsFunc(got, func(values []int64) bool { return !slices.IsSorted(values) }) {
		t.Error("a taker got a lower value after a higher one")
	}
}

func TestShardKeysAvoidWeightZero(t *testing.T) {
	for _, c := range []struct {
		open            int
		shardKey, skips bool
	}{
		{ring.Vnodes / 2, true, true}, {ring.Vnodes / maxWaste, true, true}, {ring.Vnodes / 2, false, false},
		{ring.Vnodes/maxWaste - 1, true, false}, {0, true, false},
	} {
		f := newFixture(t, c.open)
		r := Request{Sequence: 1, Count: 200, ShardKey: c.shardKey}
		own, _ := f.CompleteBy(r, nil, func(n int) ([]int64, error) { return f.home.NextValues(t.Context(), "", 1, n, 0) })
		values := append(own, f.take(200, c.shardKey)...)
		closed := slices.ContainsFunc(values, func(id int64) bool {
			return int(ring.Vnode([]byte(strconv.FormatInt(id, 10)))) >= c.open
		})
		if closed == c.skips || len(values) != 400 || !c.skips && f.home.last != 400 {
			t.Errorf("%+v: %d values up to %d; one for weight 0: %t", c, len(values), f.home.last, closed)
		}
	}
}

func TestASequenceWithoutAnOpenValueEnds(t *testing.T) {
	f := newFixture(t, int(ring.Vnode([]byte("1"))))
	f.home.cycle = 1
	if got := f.take(1, true); got[0] != 1 || f.home.draws != maxRounds+1 {
		t.Errorf("got %d after %d draws", got, f.home.draws)
	}
}

func TestAnErrorKeepsTheValuesSoFar(t *testing.T) {
	f := newFixture(t, 0)
	last := f.makeBusy()
	f.home.err = errors.New("used up")
	r := Request{Sequence: 1, Count: maxBlock}
	if values, err := f.Complete(t.Context(), r, f.Begin(r)); err == nil || int64(len(values)) != f.home.last-last {
		t.Errorf("got %d values and %v, want %d and the error", len(values), err, f.home.last-last)
	}
}

func TestNumberedField(t *testing.T) {
	ks := &keyspace.Keyspace{Name: "order", Fields: []keyspace.Field{{Name: "tenant"}, {Name: "id"}}}
	for want, sequences := range map[string]map[string]uint32{
		"id":                         {"id": 1, "number": 2},
		"keyspace order has no ids":  {"number": 2},
		"keyspace order has several": {"id": 1, "tenant": 2},
	} {
		got, err := numberedField(ks, sequences)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%v: got %q, want %q", sequences, got, want)
		}
	}
}
