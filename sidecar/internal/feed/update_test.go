package feed

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// memoryCatalog commits by compare-and-swap.
type memoryCatalog struct {
	topology.Holder
	mu sync.Mutex
}

func newMemoryCatalog(t *testing.T) *memoryCatalog {
	first, err := topology.Found("id", nil, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	c := &memoryCatalog{}
	c.Publish(first)
	return c
}

func (c *memoryCatalog) commit(_ context.Context, from, next *topology.Topology) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Current() != from {
		return catalog.ErrConflict
	}
	c.Publish(next)
	return nil
}

func nextEpoch(t *topology.Topology) (*topology.Topology, error) {
	content := t.Content()
	content.Epoch++
	return topology.New(content)
}

func TestAnUpdateIsRepeatedOnlyAfterAConflict(t *testing.T) {
	refusal := topology.Refusef("no")
	// onlyFirst changes the first topology, and answers a later one with err.
	onlyFirst := func(err error) Change {
		return func(t *topology.Topology) (*topology.Topology, error) {
			if t.Epoch > 1 {
				return t, err
			}
			return nextEpoch(t)
		}
	}
	for name, test := range map[string]struct {
		change      Change
		rivals      int   // win the first commits
		failure     error // of the commit after those
		commits     int
		want        error
		commitError bool
	}{
		"no rival":             {change: nextEpoch, commits: 1},
		"the last attempt":     {change: nextEpoch, rivals: CommitTries - 1, commits: CommitTries},
		"too many rivals":      {change: nextEpoch, rivals: CommitTries, commits: CommitTries, want: ErrContended},
		"a rival has done it":  {change: onlyFirst(nil), rivals: 1, commits: 1},
		"a rival rules it out": {change: onlyFirst(refusal), rivals: 1, commits: 1, want: refusal},
		"the change fails":     {change: onlyFirst(context.Canceled), rivals: 1, commits: 1, want: context.Canceled},
		"a refused commit":     {change: nextEpoch, failure: refusal, commits: 1, want: refusal},
		"an unknown outcome": {
			change: nextEpoch, failure: catalog.ErrUnavailable, commits: 1, want: catalog.ErrUnavailable, commitError: true,
		},
		"a deposed driver": {
			change: nextEpoch, rivals: 1, failure: catalog.ErrDeposed, commits: 2, want: catalog.ErrDeposed, commitError: true,
		},
	} {
		c, commits := newMemoryCatalog(t), 0
		commit := func(ctx context.Context, from, next *topology.Topology) error {
			commits++
			if commits <= test.rivals {
				if _, err := UpdateWith(ctx, &c.Holder, c.commit, nextEpoch); err != nil {
					t.Fatal(err)
				}
			} else if test.failure != nil {
				return test.failure
			}
			return c.commit(ctx, from, next)
		}
		got, err := UpdateWith(t.Context(), &c.Holder, commit, test.change)
		_, commitError := errors.AsType[CommitError](err)
		if !errors.Is(err, test.want) || commits != test.commits || commitError != test.commitError {
			t.Errorf("%s: %#v after %d commits", name, err, commits)
		}
		if err == nil && got != c.Current() {
			t.Errorf("%s: the result is not the current topology", name)
		}
	}
}

// One update wins each round, so as many as there are attempts all succeed, with no pause between the rounds.
func TestConcurrentUpdatesEachTakeEffectOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, start := newMemoryCatalog(t), time.Now()
		slowCommit := func(ctx context.Context, from, next *topology.Topology) error {
			time.Sleep(time.Second)
			return c.commit(ctx, from, next)
		}
		var updates sync.WaitGroup
		for range CommitTries {
			updates.Go(func() {
				if _, err := UpdateWith(t.Context(), &c.Holder, slowCommit, nextEpoch); err != nil {
					t.Error(err)
				}
			})
		}
		updates.Wait()
		if epoch, took := c.Current().Epoch, time.Since(start); epoch != 1+CommitTries || took != CommitTries*time.Second {
			t.Errorf("epoch %d after %v", epoch, took)
		}
	})
}
