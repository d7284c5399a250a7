package shardload

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/wait"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/topology"
)

// History is how far back a Meter remembers.
const History = 2 * time.Minute

// The counters of a Meter: one for each vnode, one for all home tables, and then those of the overrides. These are
// given out in turn, and there are so many that none is reused within History.
const (
	homeCounter      = ring.Vnodes
	firstOverride    = homeCounter + 1
	overrideCounters = 4 * topology.MaxOverrides
	counters         = firstOverride + overrideCounters
)

// Meter counts one sidecar's requests to the shards. Safe for concurrent use.
type Meter struct {
	topology   *topology.Holder
	keys, rows *heat.Keys                     // samples of shard keys, and of rows
	open       [counters]atomic.Uint32        // since opened
	counted    atomic.Bool                    // a counter may be above 0; an idle sidecar need not read them all
	overrides  atomic.Pointer[map[string]int] // shard key -> counter; the map is never changed

	mu       sync.Mutex // guards the following
	opened   time.Time
	closed   []interval // the oldest first
	known    *topology.Topology
	givenOut int // how many counters were given to overrides
}

type interval struct {
	from   time.Time
	counts []byte // see pack
}

// NewMeter returns a Meter that has counted nothing. keys has the caller's samples of shard keys, of that halfLife.
func NewMeter(t *topology.Holder, keys *heat.Keys, halfLife time.Duration) *Meter {
	m := &Meter{topology: t, keys: keys, rows: heat.NewKeys(keysReported, halfLife), opened: time.Now()}
	m.overrides.Store(new(map[string]int))
	m.followOverrides(t.Current())
	return m
}

// Count counts a load or a write of row k. It takes no lock and allocates nothing.
func (m *Meter) Count(k *keyspace.Key) {
	counter := int(k.ShardVnode)
	if k.Home {
		counter = homeCounter
	} else if own, ok := (*m.overrides.Load())[string(k.ShardKey)]; ok {
		counter = own
	}
	m.add(counter)
}

func (m *Meter) add(counter int) {
	if m.open[counter].Add(1); !m.counted.Load() {
		m.counted.Store(true)
	}
}

// Run closes an interval every so often, until ctx ends.
func (m *Meter) Run(ctx context.Context, every time.Duration) {
	tick := wait.NewTicker(every)
	defer tick.Stop()
	for wait.Tick(ctx, tick.C) {
		m.closeInterval(time.Now())
	}
}

func (m *Meter) closeInterval(now time.Time) {
	t := m.topology.Current()
	if t == nil || len(t.Shards) == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var counts []byte
	if m.counted.Swap(false) {
		counts = pack(counters, func(i int) uint64 {
			if m.open[i].Load() == 0 {
				return 0 // most are, and a load is cheaper than a swap
			}
			return uint64(m.open[i].Swap(0))
		})
	}
	m.closed, m.opened = append(m.closed, interval{m.opened, counts}), now
	m.closed = slices.DeleteFunc(m.closed, func(i interval) bool { return now.Sub(i.from) > History })
	m.followOverrides(t)
}

// followOverrides gives each override of t a counter. Until then its requests count for its vnode.
func (m *Meter) followOverrides(t *topology.Topology) {
	if t == nil || t == m.known {
		return
	}
	was, is := *m.overrides.Load(), map[string]int{}
	for _, o := range t.Overrides {
		counter, ok := was[o.ShardKey]
		if !ok {
			counter = firstOverride + m.givenOut%overrideCounters
			m.givenOut++
		}
		is[o.ShardKey] = counter
	}
	m.known = t
	m.overrides.Store(&is)
}

// Question asks a sidecar for its counts.
type Question struct {
	// Period is how far back to count, to the nearest interval, from the end of the last closed one. So all sidecars
	// answer for equally long periods, whenever their intervals begin.
	Period time.Duration `json:"period"`
	// UpToNow adds the open interval.
	UpToNow bool `json:"up_to_now"`
}

// Answer is one sidecar's counts.
type Answer struct {
	Seconds float64           `json:"seconds"` // that they cover
	Vnodes  []byte            `json:"vnodes"`  // see pack
	Home    uint64            `json:"home"`
	Pinned  map[string]uint64 `json:"pinned"` // of shard keys with an override, by the name of the shard
	Keys    []Key             `json:"keys"`
}

// Answer returns the counts that q asks for.
func (m *Meter) Answer(q Question) Answer { return m.answer(q, time.Now()) }

func (m *Meter) answer(q Question, now time.Time) Answer {
	sum := make([]uint64, counters)
	m.mu.Lock()
	closed, begin, end := slices.Clone(m.closed), m.opened, m.opened
	if q.UpToNow {
		for i := range sum {
			sum[i] = uint64(m.open[i].Load())
		}
	}
	m.mu.Unlock()
	for _, i := range slices.Backward(closed) {
		if middle := i.from.Add(begin.Sub(i.from) / 2); end.Sub(middle) > q.Period {
			break
		}
		unpack(i.counts, counters, func(counter int, n uint64) { sum[counter] += n })
		begin = i.from
	}
	if q.UpToNow {
		end = now
	}
	a := Answer{
		Seconds: end.Sub(begin).Seconds(), Vnodes: pack(ring.Vnodes, func(v int) uint64 { return sum[v] }),
		Home: sum[homeCounter], Pinned: map[string]uint64{},
	}
	if t := m.topology.Current(); t != nil {
		overrides := *m.overrides.Load()
		for _, o := range t.Overrides {
			if counter, ok := overrides[o.ShardKey]; ok {
				a.Pinned[o.Shard] += sum[counter]
			}
		}
		a.Keys = m.busiestKeys(t, sum, now)
	}
	return a
}

// pack encodes those of n counts that are not 0, each as two varints: its distance from the one before, and itself.
// That is about two bytes for each request at most, and nothing for an idle sidecar.
func pack(n int, count func(i int) uint64) (packed []byte) {
	last := 0
	for i := range n {
		if c := count(i); c > 0 {
			packed, last = binary.AppendUvarint(binary.AppendUvarint(packed, uint64(i-last)), c), i
		}
	}
	return packed
}

// unpack calls add for each count that pack has encoded, and reports whether all were well-formed and below index n.
func unpack(packed []byte, n int, add func(i int, count uint64)) bool {
	for i := 0; len(packed) > 0; {
		distance, a := binary.Uvarint(packed)
		if a <= 0 || distance >= uint64(n-i) {
			return false
		}
		count, b := binary.Uvarint(packed[a:])
		if b <= 0 {
			return false
		}
		i, packed = i+int(distance), packed[a+b:]
		add(i, count)
	}
	return true
}
