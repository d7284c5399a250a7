package sqlerr

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/wait"
	"ringside/shard"
)

const (
	// The pause before a repetition doubles from the first of these to the second.
	firstPause = 2 * time.Millisecond
	lastPause  = 100 * time.Millisecond
	// maxRedirects is how many shards in a row may name another owner before there is a pause.
	maxRedirects = 3
)

// ConflictError means that a transaction has met a move or another change of the cluster, and has committed nothing.
// The SQL port repeats the batch if it can. Otherwise the client gets 40001.
type ConflictError struct {
	Shard   string
	Cause   *pgconn.PgError
	ByCheck bool // the ownership check refused a statement; Cause.Detail may name the new owner
}

// Conflict returns a ConflictError that the sidecar has found itself.
func Conflict(shard, format string, args ...any) *ConflictError {
	return &ConflictError{Shard: shard, Cause: Refuse(Serialization, "", format, args...)}
}

func (e *ConflictError) Error() string { return "shard " + e.Shard + ": " + e.Cause.Message }
func (e *ConflictError) Unwrap() error { return e.Cause }

// IsConflict reports whether nothing is committed, and a repetition may succeed.
func IsConflict(err error) bool {
	_, moved := errors.AsType[*ConflictError](err)
	_, stale := errors.AsType[*shard.StaleViewError](err)
	return (moved || stale) && !errors.Is(err, shard.ErrOutcomeUnknown)
}

// Retry is the state of a batch or a statement that has met a conflict. The zero value has met none.
type Retry struct {
	From, To string // the keys that the map places on one shard are tried on the other

	since time.Time
	pause time.Duration
	hops  int
}

// Next decides how long to wait before the repetition after err, and where it goes. It reports false once maxWait has
// passed since the first conflict.
func (r *Retry) Next(err error, now time.Time, maxWait time.Duration) (pause time.Duration, again bool) {
	if r.since.IsZero() {
		r.since = now
	}
	if now.Sub(r.since) >= maxWait {
		return 0, false
	}
	moved, ok := errors.AsType[*ConflictError](err)
	if ok && moved.ByCheck && moved.Cause.Code == NotOwner && moved.Cause.Detail != "" && r.hops < maxRedirects {
		if r.hops++; r.From == "" {
			r.From = moved.Shard
		}
		r.To = moved.Cause.Detail
		return 0, true
	}
	r.From, r.To, r.hops = "", "", 0
	r.pause = wait.Backoff(r.pause, firstPause, lastPause)
	return r.pause, true
}
