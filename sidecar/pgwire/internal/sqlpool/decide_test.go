package sqlpool

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
)

func TestGrowth(t *testing.T) {
	for _, c := range []struct {
		waiting, shared int
		backlog         time.Duration
		want            int
	}{
		{0, 0, growthDelay, 0}, {5, 0, 0, 1}, {5, 1, growthDelay - 1, 0}, {5, 1, growthDelay, 1},
		{100, 4, growthDelay, 4}, {2, 4, growthDelay, 2},
	} {
		if got := growth(c.waiting, c.shared, c.backlog); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestBacklogGrowsOnlyWhileClientsWaitOften(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		waiting, calm time.Duration
		want          bool
	}{{ms, 9 * ms, false}, {ms, 4 * ms, false}, {ms, 2 * ms, true}, {growthDelay, time.Hour, true}} {
		b, grows := backlog{at: time.Now()}, false
		for range 1000 {
			b.advance(b.at.Add(c.waiting), true)
			grows = grows || growth(1, 1, b.time) > 0
			b.advance(b.at.Add(c.calm), false)
		}
		if grows != c.want {
			t.Errorf("%+v: got %v", c, grows)
		}
	}
}

func TestShouldReplace(t *testing.T) {
	for _, c := range []struct {
		giver, taker int
		age, idleFor time.Duration
		want         bool
	}{
		{1, 0, userTurn - 1, 0, false}, {1, 0, userTurn, 0, true}, {2, 0, 0, 0, true},
		{2, 1, time.Hour, 0, false}, {3, 1, 0, 0, true}, {1, 5, time.Hour, spareAfter, true},
	} {
		if got := shouldReplace(c.giver, c.taker, c.age, c.idleFor); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestJudgeFailure(t *testing.T) {
	answer := func(code string) error { return fmt.Errorf("connecting: %w", &pgconn.PgError{Code: code}) }
	refused := errors.New("connection refused")
	for _, c := range []struct {
		err              error
		failures, shared int
		want             outcome
	}{
		{answer("28P01"), 1, 0, loginRefused}, {answer("28P01"), 9, 1, keepWaiting},
		{answer("53300"), 9, 0, keepWaiting}, {pgpool.ErrNoConnectPermit, 9, 0, keepWaiting},
		{answer("57P03"), 1, 0, keepWaiting}, {answer("57P03"), maxFailures, 0, shardDown},
		{refused, maxFailures - 1, 0, keepWaiting}, {refused, maxFailures, 0, shardDown},
		{pgpool.ErrPooler, 1, 0, shardDown}, {&pgcatalog.Difference{}, 1, 0, shardDiffers},
	} {
		if got := judgeFailure(c.err, c.failures, c.shared); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestBackstop(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{
		0: 0, time.Second: 6 * time.Second, time.Minute: 75 * time.Second,
	} {
		if got := backstop(limit); got != want {
			t.Errorf("%v: got %v, want %v", limit, got, want)
		}
	}
}
