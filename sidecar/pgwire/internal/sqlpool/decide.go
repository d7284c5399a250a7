package sqlpool

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/wait"
)

const (
	// A pool is balanced every busyTick while clients wait, and every calmTick while it has sessions.
	busyTick = 20 * time.Millisecond
	calmTick = 200 * time.Millisecond

	// growthDelay is the backlog for which another session is opened: about what opening one costs the server.
	growthDelay = 20 * time.Millisecond
	// backlogDecay is how many times slower a backlog shrinks than it grows.
	backlogDecay = 4

	// pinnedAfter is how long a client must have had a session for the other clients not to count on it.
	pinnedAfter = time.Second
	// spareAfter is how long a session must have been idle to go to any user or sidecar that wants one.
	spareAfter = 250 * time.Millisecond
	// stalledAfter is the wait from which the sidecar looks for its cause on the shard.
	stalledAfter = 500 * time.Millisecond
	// userTurn is how long a session serves its user at least, before a user that has none gets its place.
	userTurn = 250 * time.Millisecond

	maxIdle = time.Minute
	// A session lives for maxLife and up to a tenth more, so that sessions of one age do not end together.
	maxLife = time.Hour

	firstRetry = 50 * time.Millisecond
	lastRetry  = time.Second
	// maxFailures is how many attempts to connect fail before clients are told. The first ones may have gone by what
	// was known of the server before it restarted.
	maxFailures = 3
)

// patience is how long a client stays in the queue: a little less than queryWait, so that the refusal reaches it in
// time.
func patience(queryWait time.Duration) time.Duration { return queryWait - queryWait/50 }

// standstill is how long a pool must have lent no session to count as stuck. Three of these fit into a client's wait.
func standstill(queryWait time.Duration) time.Duration { return min(queryWait/4, 2*time.Second) }

// backstop is the server's limit on idle transactions, given the endpoint's own.
func backstop(idleTransaction time.Duration) time.Duration {
	if idleTransaction <= 0 {
		return 0
	}
	return idleTransaction + max(idleTransaction/4, 5*time.Second)
}

// backlog is the time for which a queue has not been empty, less a part of the time for which it has. Another session
// pays off when some client is always waiting, though none for long.
type backlog struct {
	time time.Duration
	at   time.Time
}

// advance brings b up to date. waiting says whether the queue has had clients since the last call.
func (b *backlog) advance(now time.Time, waiting bool) {
	if passed := now.Sub(b.at); waiting {
		b.time = min(b.time+passed, 2*growthDelay)
	} else {
		b.time = max(b.time-passed/backlogDecay, 0)
	}
	b.at = now
}

// growth is how many more sessions a user wants, which has so many waiting clients and sessions for them to share. It
// asks to double at most, so that a burst does not take slots that the pool cannot fill soon.
func growth(waiting, shared int, backlog time.Duration) int {
	if shared > 0 && backlog < growthDelay {
		return 0
	}
	return min(waiting, max(shared, 1))
}

// shouldReplace decides whether an idle session is closed so that another user can have one. giver and taker count the
// sessions that the clients of the two users share.
func shouldReplace(giver, taker int, age, idleFor time.Duration) bool {
	return idleFor >= spareAfter || giver >= taker+2 || taker == 0 && age >= userTurn
}

// retryPause is the pause after so many failures in a row to open a session.
func retryPause(failures int) time.Duration {
	return wait.BackoffAfter(failures, firstRetry, lastRetry)
}

// outcome is what a failure to open a session means for the clients that wait for it.
type outcome uint8

const (
	keepWaiting outcome = iota
	loginRefused
	shardDown
	shardDiffers // its sessions cannot compute as those of the home shard
)

// judgeFailure decides about the waiting clients of a user that has so many sessions for them to share.
func judgeFailure(err error, failures, shared int) outcome {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	_, differs := errors.AsType[*pgcatalog.Difference](err)
	switch {
	case shared > 0, pgpool.IsNoSlot(err):
		return keepWaiting
	case differs:
		return shardDiffers
	case errors.Is(err, pgpool.ErrPooler):
		return shardDown
	case answered && pg.Code != codeCannotConnectNow:
		return loginRefused
	case failures >= maxFailures:
		return shardDown
	}
	return keepWaiting
}

// codeCannotConnectNow is the answer of a server that is starting or stopping.
const codeCannotConnectNow = "57P03"
