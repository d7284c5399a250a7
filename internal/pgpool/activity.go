package pgpool

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	sampleInterval = time.Second
	sampleTimeout  = 500 * time.Millisecond
)

// Activity is a sample of what the sessions of a database are doing. It includes those of other programs if they have
// the same role, or if the role has pg_read_all_stats.
type Activity struct {
	At      time.Time     // zero if there has been no sample
	Working int           // executing a statement
	Locked  int           // waiting for a lock
	Idle    int           // idle in a transaction
	Oldest  time.Duration // age of the oldest transaction that may block others: it has written, or is idle
	// Blocker holds a lock that others wait for, and waits for none itself; of whatever role it is. If there is none,
	// it is the process of a long transaction.
	Blocker Process
}

// Process is a session of the server. The zero value stands for none.
type Process struct {
	PID         int
	User        string
	Application string
	// Age is that of its transaction. If the server hides it from this role, it is how long the transaction has been
	// seen to block others.
	Age time.Duration

	xid string // tells the transactions of one process apart
}

// activitySQL asks only the few oldest waiters for their blockers, because pg_blocking_pids stops the lock manager for
// a moment. Every role sees the pid, user, application and transaction id of every session.
const activitySQL = `with sessions as (
	select pid, usename, application_name, backend_xid, backend_type, state, xact_start, query_start,
		wait_event_type is not distinct from 'Lock' as locked,
		extract(epoch from clock_timestamp() - xact_start)::float8 as age,
		state like 'idle in transaction%' or backend_xid is not null as may_block
	from pg_catalog.pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()
), blockers as (
	select unnest(pg_blocking_pids(pid)) as pid from (select pid from sessions where locked order by query_start limit 4) w
)
select a.*, coalesce(b.pid, 0), coalesce(b.usename::text, ''), coalesce(b.application_name, ''), coalesce(b.age, 0),
	coalesce(b.backend_xid::text, '')
from (
	select count(*) filter (where state = 'active' and not locked), count(*) filter (where state = 'active' and locked),
		count(*) filter (where state like 'idle in transaction%'), coalesce(max(age) filter (where may_block), 0)
	from sessions where backend_type = 'client backend'
) a left join (
	select * from sessions
	where not locked and (pid in (select pid from blockers) or may_block and age >= $1::float8)
	order by pid in (select pid from blockers) desc, age desc nulls first limit 1
) b on true`

// SampleActivity updates Stats.Activity over conn, at most once per second, and only while the pool is congested, SQL
// clients are stalled, or after NoteLockTimeout. waitingUpstream counts the requests in the caller's own queues. A
// failure keeps the previous sample.
func (m *Monitor) SampleActivity(ctx context.Context, conn *pgx.Conn, waitingUpstream int) {
	p, now := m.pool, time.Now()
	previous, _ := p.activity.get()
	if now.Sub(previous.At) < sampleInterval || !p.inTrouble(waitingUpstream, now) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	a := Activity{At: now}
	b := &a.Blocker
	var oldest, age float64
	err := conn.QueryRow(ctx, activitySQL, longTransaction.Seconds()).
		Scan(&a.Working, &a.Locked, &a.Idle, &oldest, &b.PID, &b.User, &b.Application, &age, &b.xid)
	if err != nil {
		return
	}
	a.Oldest, b.Age = time.Duration(oldest*float64(time.Second)), time.Duration(age*float64(time.Second))
	p.activity.set(a.after(previous))
}

// inTrouble reports whether callers wait for the server, or have done so lately.
func (p *Pool) inTrouble(waitingUpstream int, now time.Time) bool {
	_, lockTimeout := p.activity.get()
	queue := p.admission.stats(now)
	return congested(queue.Waiting+waitingUpstream, queue.LastShed, now) || now.Sub(lockTimeout) < recent ||
		now.Sub(p.clients.lastStall()) < recent
}

// after completes a sample by the previous one, where the server has hidden the age of the blocker's transaction.
func (a Activity) after(previous Activity) Activity {
	b, was := &a.Blocker, previous.Blocker
	if b.Age == 0 && b.xid != "" && b.PID == was.PID && b.xid == was.xid {
		b.Age = was.Age + a.At.Sub(previous.At)
		a.Oldest = max(a.Oldest, b.Age)
	}
	return a
}

// NoteLockTimeout says that a statement has waited in vain for a lock, so that the next samples name its holder.
func (p *Pool) NoteLockTimeout() {
	p.activity.mu.Lock()
	defer p.activity.mu.Unlock()
	p.activity.lockTimeout = time.Now()
}

// lastActivity holds the latest sample, and when NoteLockTimeout was last called.
type lastActivity struct {
	mu          sync.Mutex
	sample      Activity
	lockTimeout time.Time
}

func (l *lastActivity) get() (sample Activity, lockTimeout time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sample, l.lockTimeout
}

// current is the latest sample. It names no process that may have been gone for long.
func (l *lastActivity) current(now time.Time) Activity {
	a, _ := l.get()
	if now.Sub(a.At) >= recent {
		a.Blocker = Process{}
	}
	return a
}

func (l *lastActivity) set(a Activity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sample = a
}
