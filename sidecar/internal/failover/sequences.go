package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

const (
	// firstScanLimit doubles after each attempt that has taken so long, since a column may have no index.
	firstScanLimit = 15 * time.Second
	// retryPause keeps clients that repeat their draws from scanning the shards without a break.
	retryPause = 250 * time.Millisecond
)

// Sequences is a fleet whose draws wait, after a recovery of the home shard, until its sequences are raised. It is safe
// for concurrent use.
type Sequences struct {
	*origin.Fleet
	topologies *topology.Holder
	keyspaces  *keyspace.Set
	log        *slog.Logger
	marks      *marks
	attempts   chan *attempt // capacity 1; hands pending to Run

	mu      sync.Mutex // guards the following
	pending *attempt   // requested or under way; nil: none
	failure error      // of the last attempt
}

// attempt is one try to raise the sequences.
type attempt struct {
	done chan struct{}
	err  error // valid once done is closed
}

// NewSequences does no I/O.
func NewSequences(f *origin.Fleet, topologies *topology.Holder, keyspaces *keyspace.Set, log *slog.Logger) *Sequences {
	return &Sequences{
		Fleet: f, topologies: topologies, keyspaces: keyspaces, log: log, attempts: make(chan *attempt, 1),
		marks: &marks{fleet: f, topologies: topologies, log: log, last: map[uint32]mark{}},
	}
}

// NextValues is that of the fleet.
func (s *Sequences) NextValues(ctx context.Context, home string, sequence uint32, needed, spare int) ([]int64, error) {
	return s.marks.draw(ctx, home, sequence, func() (values []int64, err error) {
		err = s.whenRaised(ctx, home, func() (err error) {
			values, err = s.Fleet.NextValues(ctx, home, sequence, needed, spare)
			return err
		})
		return values, err
	})
}

// MarkDrawn gives a mark to an id that a client's transaction has drawn in its own session on the home shard. The mark
// cannot come too late, since a failover ends that session, and the transaction with it.
func (s *Sequences) MarkDrawn(ctx context.Context, home string, sequence uint32, id int64) error {
	if len(s.topologies.Current().Shards) < 2 || s.marks.lookup(home, sequence).suffices(id, time.Now()) {
		return nil
	}
	_, err := s.marks.renew(ctx, home, sequence, id)
	return err
}

// CheckSequences is that of the fleet.
func (s *Sequences) CheckSequences(ctx context.Context, home string) error {
	return s.whenRaised(ctx, home, func() error { return s.Fleet.CheckSequences(ctx, home) })
}

func (s *Sequences) whenRaised(ctx context.Context, home string, do func() error) error {
	var failure error
	for {
		behind := do()
		if !errors.Is(behind, origin.ErrSequencesBehind) {
			return behind
		}
		if failure != nil { // not wrapped: a lock or a refusal there is no reason to draw in another way
			return &shard.DownError{Shard: home, Err: fmt.Errorf("%w: %v", origin.ErrSequencesBehind, failure)}
		}
		a := s.request()
		select {
		case <-ctx.Done():
			return behind
		case <-a.done:
		}
		failure = a.err // another sidecar may have succeeded
	}
}

// request returns the pending attempt, or a new one. It does not block.
func (s *Sequences) request() *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending == nil {
		s.pending = &attempt{done: make(chan struct{})}
		s.attempts <- s.pending
	}
	return s.pending
}

// Obstacle returns why the named home shard gives no ids, or nil. It does no I/O.
func (s *Sequences) Obstacle(home string) error {
	if !s.FailoverState(home).SequencesBehind {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil && s.pending != nil {
		return errors.New("the shards are being scanned for their highest ids")
	}
	return s.failure
}

// Run makes the requested attempts until ctx ends. An attempt outlives the draw that has asked for it.
func (s *Sequences) Run(ctx context.Context) error {
	for limit := firstScanLimit; ; {
		var a *attempt
		select {
		case <-ctx.Done():
			return nil
		case a = <-s.attempts:
		}
		began := time.Now()
		if a.err = s.newRaise(limit).run(ctx); a.err == nil {
			limit = firstScanLimit
		} else if time.Since(began) >= limit {
			limit *= 2
		}
		s.mu.Lock()
		s.pending, s.failure = nil, a.err
		s.mu.Unlock()
		close(a.done)
		_ = wait.Sleep(ctx, retryPause)
	}
}

func (s *Sequences) newRaise(limit time.Duration) *raise {
	t := s.topologies.Current()
	r := &raise{home: t.Home(), log: s.log}
	r.before = func(incarnation string) string { return s.FailoverState(r.home).Before(incarnation) }
	r.on = func(ctx context.Context, name string, do step) error {
		if err := s.Down(name); err != nil {
			return err
		}
		return s.Maintain(ctx, name, limit, do)
	}
	r.shards = each.Map(t.Shards, func(sh topology.Shard) string { return sh.Name })
	for _, ks := range s.keyspaces.Keyspaces() {
		if !t.OnHome(ks) {
			r.tables = append(r.tables, ks.Table)
		}
	}
	return r
}
