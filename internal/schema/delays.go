package schema

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/shard"
)

const (
	// slowAfter is how long work may wait for readings, or fail for want of one, before that is a Delay.
	slowAfter = 2 * time.Second
	// failureLife is for how long a failure counts if no other attempt follows it.
	failureLife = 10 * time.Second
)

// Purpose names the work that waits for a reading, in the words of `ringside status`.
type Purpose string

// The purposes.
const (
	ForRows     Purpose = "row commands on the Redis port"
	ForRouting  Purpose = "the routing of SQL statements"
	ForResults  Purpose = "cached results"
	ForSQLPort  Purpose = "migrations and other checks of the SQL port"
	ForTriggers Purpose = "the upkeep of ringside's triggers"
	ForStamps   Purpose = "the detection of direct DDL"
)

// Delay says that the readings of a shard are slow, or keep failing.
type Delay struct {
	Waiting []Purpose     // sorted
	For     time.Duration // the longest of their waits
	Err     error         // of the last attempt; nil: the readings are only slow
}

// waiter is one call of Track.
type waiter struct {
	purpose Purpose
	began   time.Time
}

// failure is the attempts of one purpose that have failed in a row.
type failure struct {
	first, last time.Time
	err         error
}

// Track calls read, which waits for a reading of a shard's catalogs, and notes its duration and its error for Delays.
func (w *Watcher) Track(name string, purpose Purpose, read func() error) (err error) {
	s, own := w.shard(name), &waiter{purpose, time.Now()}
	s.mu.Lock()
	s.waits = append(s.waits, own)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.waits = slices.DeleteFunc(s.waits, func(other *waiter) bool { return other == own })
		s.noteOutcome(purpose, err, time.Now())
	}()
	return read()
}

// noteOutcome leaves out the errors of an outage, which has a problem of its own. s.mu is held.
func (s *watched) noteOutcome(purpose Purpose, err error, now time.Time) {
	_, down := errors.AsType[*shard.DownError](err)
	switch {
	case err == nil:
		delete(s.failures, purpose)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), down && !pgcatalog.Recurs(err):
	case now.Sub(s.failures[purpose].last) < failureLife:
		s.failures[purpose] = failure{s.failures[purpose].first, now, err}
	default:
		s.failures[purpose] = failure{now, now, err}
	}
}

// Delays returns what waits for slow readings of a shard, and what fails with its readings. Waiting is empty in either
// if nothing does.
func (w *Watcher) Delays(name string, now time.Time) (slow, failing Delay) {
	s := w.shard(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, waiter := range s.waits {
		slow.add(waiter.purpose, now.Sub(waiter.began), nil)
	}
	if slow.For < slowAfter {
		slow = Delay{}
	}
	for purpose, f := range s.failures {
		if f.last.Sub(f.first) >= slowAfter && now.Sub(f.last) < failureLife {
			failing.add(purpose, now.Sub(f.first), f.err)
		}
	}
	return slow, failing
}

func (d *Delay) add(purpose Purpose, waited time.Duration, err error) {
	if at, found := slices.BinarySearch(d.Waiting, purpose); !found {
		d.Waiting = slices.Insert(d.Waiting, at, purpose)
	}
	if waited >= d.For {
		d.For, d.Err = waited, err
	}
}
