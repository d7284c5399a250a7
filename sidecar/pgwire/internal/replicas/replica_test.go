package replicas

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ringside/internal/pgpool"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeSource is a replica whose rounds end when the test says so.
type fakeSource struct {
	pgpool.Replica
	positions chan int64 // a round takes one as the primary's answer
	stalls    bool       // the replica never replays it
}

func (*fakeSource) Want() error { return nil }

func (s *fakeSource) CatchUp(ctx context.Context, marked func()) (pgpool.Replayed, error) {
	select {
	case position := <-s.positions:
		if s.stalls {
			marked()
			<-ctx.Done()
		}
		return pgpool.Replayed{Position: position}, ctx.Err()
	case <-ctx.Done():
		return pgpool.Replayed{}, ctx.Err()
	}
}

// Guards P3: the position that a statement waits for was given after the statement had arrived.
func TestAStatementJoinsNoRoundThatRuns(t *testing.T) {
	loop, source := scripted.NewLoop(t), &fakeSource{positions: make(chan int64, 2)}
	r := newReplica(source, loop.Runner, nil)
	loop.Do(func() {
		r.start(&round{})
		source.positions <- 1
		source.positions <- 2
		if got := r.awaitRound(loop.Task()); got.err != nil || got.replayed.Position != 2 {
			t.Errorf("the statement has got %+v, want the position of the second round", got)
		}
	})
}

func TestNoStatementWaitsForAReplicaBeforeItsTrialHasPassed(t *testing.T) {
	loop, source := scripted.NewLoop(t), &fakeSource{positions: make(chan int64)}
	r := newReplica(source, loop.Runner, nil)
	loop.Do(func() {
		if err := r.obstacle("app"); err != errUntried {
			t.Errorf("the obstacle is %v, want %v", err, errUntried)
		}
	})
	source.positions <- 1
	loop.Await("the trial has passed", func() bool { return r.obstacle("app") == nil })
}

func TestAReplicaThatStallsIsGivenUp(t *testing.T) {
	loop, source := scripted.NewLoop(t), &fakeSource{positions: make(chan int64, 1), stalls: true}
	r := newReplica(source, loop.Runner, nil)
	source.positions <- 1
	loop.Do(func() {
		r.distrust = nil
		if got := r.awaitRound(loop.Task()); outcomeOf(got.err) != sqlstats.ReplicaBehind {
			t.Errorf("the statement has got %+v, want that the replica is behind", got)
		}
		if err := r.obstacle("app"); !errors.Is(err, pgpool.ErrBehind) {
			t.Errorf("the next statement meets %v, want that the replica is behind", err)
		}
	})
}

func TestAllowedSilence(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{
		firstPing:              patience - firstPing,
		100 * time.Millisecond: 50 * time.Millisecond,
		time.Minute:            longestSilence,
	} {
		if got := allowedSilence(age); got != want {
			t.Errorf("allowedSilence(%v) = %v, want %v", age, got, want)
		}
	}
}

func TestASessionNoticesAReloadOfItsConfiguration(t *testing.T) {
	first, second := []byte{1}, []byte{2}
	if new(session).keepsConfiguration(first, second) {
		t.Error("a reload during the first statement is not noticed")
	}
	var s session
	if !s.keepsConfiguration(first, first) {
		t.Error("the configuration has not changed")
	}
	if s.keepsConfiguration(second, second) {
		t.Error("a reload between two statements is not noticed")
	}
}
