package origin

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// standbyTimeout is how long one commit must have waited for its standby to count as stalled.
const standbyTimeout = 2 * time.Second

// FailoverState is what the polls of a shard tell of its replication and its recoveries (sql/44-failover.sql).
type FailoverState struct {
	Timeline        int64  `json:"timeline"`         // that the server writes; 0 if it is not known
	SequencesBehind bool   `json:"sequences_behind"` // they have not been checked in this incarnation
	Incarnation     string `json:"incarnation"`      // ringside.incarnation_id()

	// The row of ringside.wal_timeline.
	Recorded  int64 `json:"recorded"`
	ChangedAt int64 `json:"changed_at"` // Unix time; 0 for null
	Lost      bool  `json:"lost"`

	// What this sidecar concludes from successive polls.
	Losses  int  `json:"-"` // how often a new timeline has lacked WAL that no synchronous standby had protected
	Stalled bool `json:"-"` // commits wait for a synchronous standby

	former string // the Incarnation before this one
}

// Before returns the last incarnation that the polls have shown before the present one, which they may not have shown
// yet. It is empty if there is none.
func (s FailoverState) Before(present string) string {
	if s.Incarnation == present {
		return s.former
	}
	return s.Incarnation
}

// failoverSample is one answer of ringside.failover_state.
type failoverSample struct {
	FailoverState
	Flushed     uint64 `json:"flushed"`
	Recovered   uint64 `json:"recovered"` // the timeline began here or earlier; 0 if it is not known
	Synchronous bool   `json:"synchronous"`
	Waiter      string `json:"waiter"` // identifies the oldest commit that waits for a standby

	Awaited string   `json:"awaited"` // synchronous_standby_names, if commits wait for them
	Senders []string `json:"senders"` // the names of the standbys that are connected
}

// failoverTracker keeps the FailoverState of one shard.
type failoverTracker struct {
	mu          sync.Mutex
	installed   bool // by the last poll: the shard has the function
	last        failoverSample
	waiterSince time.Time
}

// sql is the part of a poll whose value note takes. A shard may be in use before its schema is upgraded.
func (t *failoverTracker) sql() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.installed {
		return `ringside.failover_state()::text`
	}
	return `case when to_regprocedure('ringside.failover_state()') is not null then '{}' end`
}

// note takes nil after a poll that has failed.
func (t *failoverTracker) note(answer []byte, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var s failoverSample
	t.installed = answer != nil
	err := json.Unmarshal(answer, &s)
	empty := s.Timeline == 0 && s.Incarnation == ""
	if err != nil || empty {
		t.last.Stalled = false
		return
	}
	s.Losses, s.former = t.last.Losses, t.last.Before(s.Incarnation)
	endsEarlier := s.Recovered != 0 && s.Recovered < t.last.Flushed
	if s.Timeline > t.last.Timeline && endsEarlier && !t.last.Synchronous {
		s.Losses++
	}
	if s.Awaited != "" && lacksStandbys(s.Awaited, s.Senders) {
		s.Waiter = "any commit"
	}
	if s.Waiter != t.last.Waiter {
		t.waiterSince = now
	}
	s.Stalled = s.Waiter != "" && now.Sub(t.waiterSince) >= standbyTimeout
	t.last = s
}

// noteLost is note for a poll that has lost its session. The next one asks again, so it sees any new incarnation.
func (t *failoverTracker) noteLost() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last.Stalled = false
}

func (t *failoverTracker) state() FailoverState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last.FailoverState
}

// FailoverState returns that of the named shard; the zero value if none is known. It does no I/O.
func (f *Fleet) FailoverState(name string) FailoverState {
	p, err := f.pool(name)
	if err != nil {
		return FailoverState{}
	}
	return p.word.failover.state()
}

// Maintain runs do in a transaction on the named shard's primary, for at most limit. The commit waits for no standby.
// do must return only the errors of its statements.
func (f *Fleet) Maintain(
	ctx context.Context, name string, limit time.Duration, do func(context.Context, pgx.Tx) error,
) error {
	return f.onPrimary(ctx, name, func(_ context.Context, conn *pgx.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, limit+Grace)
		defer cancel()
		begin := beginSQL + `; set local synchronous_commit = local; set local statement_timeout = ` + milliseconds(limit)
		err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error { return do(ctx, tx) })
		if pgpool.IsTimeout(err) || code(err) == codeQueryCanceled {
			return &shard.DownError{Shard: name, Err: fmt.Errorf("no answer within %v", limit)}
		}
		return err
	})
}
