package ids

import (
	"context"
	"errors"
	"fmt"
	"runtime"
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
	cache       int    // 0 counts as 1
	during      func() // a draw
	err         error
}

func (c *counter) NextValues(_ context.Context, _ string, _ uint32, needed, spare int) (values []int64, err error) {
	c.Lock()
	defer c.Unlock()
	if c.draws++; c.during != nil {
		c.during()
	}
	cache := max(c.cache, 1)
	spare = min(spare, (cache-needed%cache)%cache)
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

func TestWithoutCACHENoValueIsKept(t *testing.T) {
	f := newFixture(t, 0)
	for want := int64(1); want < 500; want++ {
		if got := f.take(1, false)[0]; got != want || f.home.last != want {
			t.Fatalf("got %d with the sequence at %d, want %d", got, f.home.last, want)
		}
	}
}

// waitFor returns when so many requests wait for the sequence.
func (f *fixture) waitFor(requests int) {
	for waiting := -1; waiting != requests; runtime.Gosched() {
		f.mu.Lock()
		waiting = len(f.sequence(1).waiting)
		f.mu.Unlock()
	}
}

// holdDraws makes each draw wait. It sends on the channel twice: when it has begun, and to go on.
func (f *fixture) holdDraws() <-chan struct{} {
	steps := make(chan struct{})
	f.home.during = func() {
		steps <- struct{}{}
		steps <- struct{}{}
	}
	return steps
}

func TestRequestsShareOnlyADrawThatIsSentAfterThem(t *testing.T) {
	f := newFixture(t, 0)
	steps := f.holdDraws()
	got := make([][]int64, 4)
	var takers sync.WaitGroup
	for i := range got {
		takers.Go(func() { got[i] = f.take(1+i, false) })
		if f.waitFor(1 + i); i == 0 {
			<-steps
		}
	}
	<-steps
	<-steps
	f.home.last += 100 // another sidecar draws
	<-steps
	takers.Wait()
	if want := "[[1] [102 103] [104 105 106] [107 108 109 110]]"; fmt.Sprint(got) != want || f.home.draws != 2 {
		t.Errorf("got %v from %d draws, want %s from 2", got, f.home.draws, want)
	}
}

func TestTheShareOfARequestThatHasGivenUpIsNotKept(t *testing.T) {
	f := newFixture(t, 0)
	q, r := f.sequence(1), Request{Sequence: 1, Count: 1}
	q.turn <- struct{}{}
	ctx, giveUp := context.WithCancel(t.Context())
	failure := make(chan error)
	go func() {
		_, err := f.Complete(ctx, r, nil)
		failure <- err
	}()
	f.waitFor(1)
	f.home.during = func() {
		giveUp()
		if err := <-failure; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	}
	if err := f.drawForAll(t.Context(), "s1", 1, q); err != nil || f.home.last != 1 {
		t.Fatalf("got %v with the sequence at %d", err, f.home.last)
	}
	if kept := f.Begin(r); len(kept) > 0 {
		t.Errorf("a later request got %v", kept)
	}
}

func TestBlocksEnd(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"by time": func(f *fixture) { f.clock = f.clock.Add(lifetime) },
		"by Drop": (*fixture).Drop,
		"by Drop during the draw": func(f *fixture) {
			f.home.during = f.Drop
			f.take(100, false)
		},
	} {
		f := newFixture(t, 0)
		f.home.cache = 100
		for want := int64(1); want <= 250; want++ {
			if got := f.take(1, false)[0]; got != want || f.home.draws != (want+99)/100 {
				t.Fatalf("%s: got %d after %d draws, want %d", name, got, f.home.draws, want)
			}
		}
		end(f)
		f.home.last = 0 // as by setval
		if got := f.take(1, false)[0]; got != 1 {
			t.Errorf("%s: got %d from an old block", name, got)
		}
	}
}

func TestNoValueIsHandedOutTwice(t *testing.T) {
	for _, cache := range []int{1, 7} {
		takeConcurrently(t, cache)
	}
}

func takeConcurrently(t *testing.T, cache int) {
	f := newFixture(t, ring.Vnodes/2)
	f.home.cache = cache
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
	f.home.cache = 100
	last := f.take(1, false)[0]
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
