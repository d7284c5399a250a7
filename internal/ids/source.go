package ids

import (
	"context"
	"errors"
	"sync"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// Shards draws from the sequences of a shard. *failover.Sequences is one.
type Shards interface {
	// NextValues returns more than the needed values only for a sequence with a CACHE.
	NextValues(ctx context.Context, shard string, sequence uint32, needed, spare int) ([]int64, error)
	CheckSequences(ctx context.Context, shard string) error
	MarkDrawn(ctx context.Context, shard string, sequence uint32, id int64) error
	ColumnSequences(ctx context.Context, shard, table string) (map[string]uint32, error)
}

// Request asks for values of a sequence.
type Request struct {
	Sequence uint32 // its OID on the home shard
	Count    int
	ShardKey bool // the values become shard keys, so those of a shard of weight 0 are skipped
}

// Source hands out values. It is safe for concurrent use.
type Source struct {
	topologies *topology.Holder
	shards     Shards
	now        func() time.Time

	mu        sync.Mutex
	sequences map[uint32]*sequence
	weights   *weights
	tables    map[string]numberedTable
}

var errNoHome = errors.New("the cluster has no shard")

// New returns a Source that has drawn nothing.
func New(topologies *topology.Holder, shards Shards) *Source {
	return &Source{
		topologies: topologies, shards: shards, now: time.Now,
		sequences: map[uint32]*sequence{}, tables: map[string]numberedTable{},
	}
}

// Begin returns as many of a request's values as the sequence's block has. It does not block.
func (s *Source) Begin(r Request) []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sequence(r.Sequence).block.take(make([]int64, 0, r.Count), r.Count, s.filter(r, 0), s.now())
}

// Complete appends to the values that Begin has returned those that are missing. After an error it returns the values
// so far.
func (s *Source) Complete(ctx context.Context, r Request, values []int64) ([]int64, error) {
	if len(values) == r.Count {
		return values, nil
	}
	home, err := s.home()
	if err != nil {
		return values, err
	}
	w := &waiter{Request: r, values: values, done: make(chan struct{})}
	s.mu.Lock()
	q := s.sequence(r.Sequence)
	q.waiting = append(q.waiting, w)
	s.mu.Unlock()
	if err = s.await(ctx, home, q, w); err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		q.endWaits(func(other *waiter) bool { return other == w })
	}
	return w.values, err
}

// Check returns nil if the caller may draw by itself, in a session on the home shard that it has opened before.
func (s *Source) Check(ctx context.Context) error {
	home, err := s.home()
	if err != nil {
		return err
	}
	return s.shards.CheckSequences(ctx, home)
}

// MarkDrawn keeps the values up to id, which the caller has drawn by itself, from being given again after a failover.
func (s *Source) MarkDrawn(ctx context.Context, sequence uint32, id int64) error {
	home, err := s.home()
	if err != nil {
		return err
	}
	return s.shards.MarkDrawn(ctx, home, sequence, id)
}

// CompleteBy is Complete for a caller that draws by itself, and so keeps no block. draw returns the next n values.
func (s *Source) CompleteBy(r Request, values []int64, draw func(n int) ([]int64, error)) ([]int64, error) {
	for round := 0; len(values) < r.Count; round++ {
		drawn, err := draw(r.Count - len(values))
		if err != nil {
			return values, err
		}
		s.mu.Lock()
		accept := s.filter(r, round)
		values = append(values, each.Filter(drawn, accept)...)
		s.mu.Unlock()
	}
	return values, nil
}

// Drop discards all blocks, also those that are being drawn, because a sequence may have been set or replaced.
func (s *Source) Drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.sequences)
	clear(s.tables)
}

func (s *Source) home() (string, error) {
	t := s.topologies.Current()
	if t == nil || len(t.Shards) == 0 {
		return "", errNoHome
	}
	return t.Home(), nil
}

// sequence needs s.mu.
func (s *Source) sequence(oid uint32) *sequence {
	q := s.sequences[oid]
	if q == nil {
		q = &sequence{turn: make(chan struct{}, 1)}
		s.sequences[oid] = q
	}
	return q
}

// filter returns which values a request accepts in one of its draws. The call and its result need s.mu.
func (s *Source) filter(r Request, round int) func(int64) bool {
	t := s.topologies.Current()
	if !r.ShardKey || t == nil || round >= maxRounds {
		return func(int64) bool { return true }
	}
	if s.weights == nil || s.weights.topology != t {
		s.weights = newWeights(t)
	}
	return s.weights.accepts
}
