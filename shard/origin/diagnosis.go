package origin

import (
	"time"

	"ringside/internal/pgpool"
)

// Diagnosis names the reason why requests wait for a shard's sessions, which tells an operator what to do.
type Diagnosis = pgpool.Diagnosis

// The diagnoses.
const (
	Fine            = pgpool.Fine            // no request waits, and none was shed recently
	Protecting      = pgpool.Protecting      // the shard is as busy as its sessions allow
	BudgetTooSmall  = pgpool.BudgetTooSmall  // most sessions in use are not executing anything
	LongTransaction = pgpool.LongTransaction // an old transaction blocks others or occupies a session
	HotKey          = pgpool.HotKey          // most sessions in use wait for each other's short locks
	Down            = pgpool.Down            // the shard cannot be reached
)

// Activity is a sample of what the sessions of a shard's database are doing, those of other programs included.
type Activity = pgpool.Activity

// Process is a session of a shard's server.
type Process = pgpool.Process

// Diagnose explains the state of one pool. It is pure.
func Diagnose(s PoolStats, now time.Time) Diagnosis {
	if s.SQLStalled.After(s.LastShed) {
		s.LastShed = s.SQLStalled
	}
	return pgpool.Diagnose(pgpool.Symptoms{
		Down: !s.DownSince.IsZero(), InUse: s.InUse, Waiting: s.Waiting, LastShed: s.LastShed, Activity: s.Activity,
	}, now)
}
