package operator

import (
	"context"
	"sync"
	"time"
)

// lateAnswer is for how long an outdated value still stands in for a fetch that is late.
const lateAnswer = 5 * time.Second

// shared is a value that costs I/O, and that all callers share for a while. At most one fetch is under way, however
// long a frozen server holds it up. The zero value is ready for use. Safe for concurrent use.
type shared[T any] struct {
	mu      sync.Mutex // guards the following
	value   T
	epoch   uint64        // at which its fetch began
	at      time.Time     // when that ended
	fetched chan struct{} // closed when the fetch under way ends; nil: there is none
}

// get returns a value that is younger than maxAge and not of an earlier epoch. If ctx ends before fetch has returned
// one, it returns the last value, or the zero value if that is long outdated. fetch must end by itself.
func (s *shared[T]) get(ctx context.Context, epoch uint64, maxAge time.Duration, fetch func() T) (value T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for (s.epoch < epoch || time.Since(s.at) >= maxAge) && ctx.Err() == nil {
		if s.fetched == nil {
			s.fetched = make(chan struct{})
			go s.run(epoch, fetch)
		}
		fetched := s.fetched
		s.mu.Unlock()
		select {
		case <-fetched:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	if time.Since(s.at) < maxAge+lateAnswer {
		value = s.value
	}
	return value
}

func (s *shared[T]) run(epoch uint64, fetch func() T) {
	value := fetch()
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.fetched)
	s.value, s.epoch, s.at, s.fetched = value, epoch, time.Now(), nil
}
