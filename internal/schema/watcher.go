package schema

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/panics"
	"ringside/internal/pgcatalog"
)

// Snapshot is a shard's catalogs at one moment. It is immutable.
type Snapshot struct {
	pgcatalog.Snapshot
	Stamp string
	// Incomplete says that a migration's lock has hidden the conditions of a policy. The next reading tries again.
	Incomplete bool

	homonyms uint64
	asked    time.Time // before the catalogs were read
}

// PublishedStamp returns the part of Stamp that all builds compute alike (pgcatalog.StampSQL). It covers all that
// routing depends on.
func (s *Snapshot) PublishedStamp() string { return s.Stamp[strings.IndexByte(s.Stamp, '+')+1:] }

// Watcher has the snapshots of all shards. It is safe for concurrent use, once its fields are set.
type Watcher struct {
	Shards Shards
	// FollowsPolls has the polls of the shards look for changes of the catalogs, and call NotePoll.
	FollowsPolls bool
	// Panics reports the panic of a load, which then fails. If it is nil, a panic ends the process.
	Panics *panics.Reporter

	mu      sync.Mutex
	byName  map[string]*watched
	life    context.Context // of the flights' goroutines; nil before the first
	end     context.CancelFunc
	closed  bool
	workers sync.WaitGroup

	shadowedAt atomic.Pointer[time.Time]
	changes    atomic.Pointer[changes]
}

// Shared lends the sidecar's Watcher to a component whose released configuration has no field for it. The wiring embeds
// it in a value that the component is given.
type Shared struct{ Watcher *Watcher }

func (s Shared) watcher() *Watcher { return s.Watcher }

// WatcherOf returns the Watcher of a value that embeds Shared, and otherwise a new one for shards.
func WatcherOf[T any](value T, shards Shards) *Watcher {
	if shared, ok := any(value).(interface{ watcher() *Watcher }); ok {
		return shared.watcher()
	}
	return &Watcher{Shards: shards}
}

// watched is the state of one shard.
type watched struct {
	watcher *Watcher
	flight  *Flight
	results atomic.Bool // a subscriber has asked for Results

	mu       sync.Mutex
	latest   *Snapshot
	polled   Polled
	waits    []*waiter
	failures map[Purpose]failure
}

func (w *Watcher) shard(name string) *watched {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byName == nil {
		w.byName = map[string]*watched{}
	}
	if w.byName[name] == nil {
		w.byName[name] = &watched{watcher: w, flight: w.NewFlight(), failures: map[Purpose]failure{}}
	}
	return w.byName[name]
}

// Refresh returns the present snapshot of a shard, for routing. ctx ends only the wait, and not the reading.
func (w *Watcher) Refresh(ctx context.Context, shard string) (*Snapshot, error) {
	return w.refreshFor(ctx, shard, ForRouting)
}

// RefreshWithResults is Refresh for a caller that needs Snapshot.Results. From then on all snapshots have them.
func (w *Watcher) RefreshWithResults(ctx context.Context, shard string) (*Snapshot, error) {
	w.shard(shard).results.Store(true)
	return w.refreshFor(ctx, shard, ForResults)
}

func (w *Watcher) refreshFor(ctx context.Context, shard string, purpose Purpose) (snapshot *Snapshot, err error) {
	err = w.Track(shard, purpose, func() (err error) {
		snapshot, err = w.RefreshUntracked(ctx, shard)
		return err
	})
	return snapshot, err
}

// RefreshUntracked is Refresh for a caller that calls Track itself.
func (w *Watcher) RefreshUntracked(ctx context.Context, shard string) (*Snapshot, error) {
	s := w.shard(shard)
	err := s.flight.Do(ctx, func(ctx context.Context) error {
		next, err := s.read(ctx, reader{Shards: w.Shards, shard: shard})
		if err == nil {
			s.publish(next)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("reading the system catalogs of shard %s: %w", shard, err)
	}
	return s.current(), nil
}

// text returns the one value of a query.
func (w *Watcher) text(ctx context.Context, shard string, purpose Purpose, sql string) (value string, err error) {
	err = w.Track(shard, purpose, func() (err error) {
		value, err = reader{Shards: w.Shards, shard: shard}.text(ctx, sql)
		return err
	})
	return value, err
}

// ShadowedAt returns when a reading has last found that a name may mean another object than before, or the zero time.
// A statement that a session has planned earlier may disagree with the snapshots. It neither blocks nor allocates.
func (w *Watcher) ShadowedAt() time.Time {
	if at := w.shadowedAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

func (w *Watcher) noteShadowing() {
	w.mu.Lock() // so that the time never goes back
	defer w.mu.Unlock()
	w.shadowedAt.Store(new(time.Now()))
}

// SetUpStamp returns the value of pgcatalog.SetUpStampSQL as of a recent poll, and otherwise asks the shard.
func (w *Watcher) SetUpStamp(ctx context.Context, shard string) (string, error) {
	if polled := w.Polled(shard); !polled.Due(time.Now()) {
		return polled.SetUp, nil
	}
	return w.text(ctx, shard, ForTriggers, pgcatalog.SetUpStampSQL)
}

// FunctionDigests returns the sorted values of pgcatalog.FunctionDigestsSQL.
func (w *Watcher) FunctionDigests(ctx context.Context, shard string) ([]string, error) {
	digests, err := w.text(ctx, shard, ForRouting, pgcatalog.FunctionDigestsSQL)
	return slices.Sorted(strings.FieldsSeq(digests)), err
}

// ConfiguredSettings returns the value of pgcatalog.ConfiguredSettingsSQL.
func (w *Watcher) ConfiguredSettings(ctx context.Context, shard string) (string, error) {
	return w.text(ctx, shard, ForResults, pgcatalog.ConfiguredSettingsSQL)
}

// ResultSecret returns the secret under which results are sealed. It is in no snapshot, since those are copied.
func (w *Watcher) ResultSecret(ctx context.Context, home string) (string, error) {
	secret, err := w.text(ctx, home, ForResults, pgcatalog.SecretSQL)
	if strings.HasPrefix(pgcatalog.SQLState(err), "42") {
		err = fmt.Errorf("%w: start a sidecar as the role that owns the schema ringside, and let this role read that table", err)
	}
	if err != nil {
		return "", fmt.Errorf("reading ringside.result_secret on shard %s: %w", home, err)
	}
	return secret, nil
}

func (s *watched) read(ctx context.Context, r reader) (*Snapshot, error) {
	last := s.current()
	if last == nil {
		return r.describe(ctx, &Snapshot{})
	}
	r.results = s.results.Load()
	if r.results && last.Results == nil {
		return r.describe(ctx, last)
	}
	stamp, err := r.CatalogStamp(ctx, r.shard)
	if err != nil || stamp == last.Stamp {
		return last, err
	}
	return r.describe(ctx, last)
}

func (s *watched) current() *Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

func (s *watched) publish(next *Snapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var known uint64
	if s.latest != nil {
		known = s.latest.homonyms
	}
	if next.homonyms != known {
		s.watcher.noteShadowing() // before any subscriber has the snapshot
	}
	s.latest = next
}
