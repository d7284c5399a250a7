package pgpool

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// Diagnosis names the reason why requests wait for a server's sessions, which tells an operator what to do.
type Diagnosis string

const (
	// Fine means that no request waits, and none was shed recently.
	Fine Diagnosis = "fine"
	// Protecting means that the server is as busy as its sessions allow, and the queue keeps further load from it.
	Protecting Diagnosis = "protecting"
	// BudgetTooSmall means that most sessions in use are not executing anything, so the server could do more.
	BudgetTooSmall Diagnosis = "budget too small"
	// LongTransaction means that a transaction has been open for long, and blocks others or occupies a session.
	LongTransaction Diagnosis = "long transaction"
	// HotKey means that most sessions in use wait for each other's short locks, as when many write the same row.
	HotKey Diagnosis = "hot key"
	// Down means that the server cannot be reached.
	Down Diagnosis = "down"
)

const (
	// longTransaction is the age from which a transaction counts as long.
	longTransaction = 5 * time.Second
	// recent is how long a shed request or a sample of the activity stays relevant.
	recent = 10 * time.Second

	sampleInterval = time.Second
	sampleTimeout  = 500 * time.Millisecond
)

// Activity is a sample of what the sessions of a database are doing, those of other programs included.
type Activity struct {
	At      time.Time     // zero if there has been no sample
	Working int           // executing a statement
	Locked  int           // waiting for a lock
	Idle    int           // idle in a transaction
	Oldest  time.Duration // age of the oldest transaction that may block others: it has written, or is idle
}

// Symptoms are the input of Diagnose.
type Symptoms struct {
	Down     bool
	InUse    int
	Waiting  int // in the pool's queue, and in the queues that feed it
	LastShed time.Time
	Activity Activity
}

// Diagnose explains the symptoms.
func Diagnose(s Symptoms, now time.Time) Diagnosis {
	a := s.Activity
	known := !a.At.IsZero() && now.Sub(a.At) < recent
	busy := a.Working + a.Locked + a.Idle
	switch {
	case s.Down:
		return Down
	case !congested(s.Waiting, s.LastShed, now):
		return Fine
	case !known:
		return Protecting
	case a.Oldest >= longTransaction && a.Locked+a.Idle > 0:
		return LongTransaction
	case a.Locked > 0 && 2*a.Locked >= busy:
		return HotKey
	case 2*a.Working < max(s.InUse, busy):
		return BudgetTooSmall
	}
	return Protecting
}

func congested(waiting int, lastShed, now time.Time) bool {
	return waiting != 0 || !lastShed.IsZero() && now.Sub(lastShed) < recent
}

const activitySQL = `select count(*) filter (where state = 'active' and wait_event_type is distinct from 'Lock'),
count(*) filter (where state = 'active' and wait_event_type = 'Lock'),
count(*) filter (where state like 'idle in transaction%'),
coalesce(extract(epoch from clock_timestamp() - min(xact_start)
	filter (where state like 'idle in transaction%' or backend_xid is not null)), 0)::float8
from pg_stat_activity
where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()`

// SampleActivity updates Stats.Activity over conn, at most once per second and only while the pool is congested.
// waitingUpstream counts the requests in the caller's own queues. A failure keeps the previous sample.
func (m *Monitor) SampleActivity(ctx context.Context, conn *pgx.Conn, waitingUpstream int) {
	p, now := m.pool, time.Now()
	if now.Sub(p.activity.get().At) < sampleInterval {
		return
	}
	if queue := p.admission.stats(now); !congested(queue.Waiting+waitingUpstream, queue.LastShed, now) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	a := Activity{At: now}
	var oldest float64
	if conn.QueryRow(ctx, activitySQL).Scan(&a.Working, &a.Locked, &a.Idle, &oldest) != nil {
		return
	}
	a.Oldest = time.Duration(oldest * float64(time.Second))
	p.activity.set(a)
}

// lastActivity holds the latest sample.
type lastActivity struct {
	mu     sync.Mutex
	sample Activity
}

func (l *lastActivity) get() Activity {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sample
}

func (l *lastActivity) set(a Activity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sample = a
}
