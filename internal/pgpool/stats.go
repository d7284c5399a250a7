package pgpool

import "time"

// Stats is a snapshot of a Pool.
type Stats struct {
	QueueStats
	Limit    int      // sessions that the pool may hold
	Open     int      // sessions that are idle, in use, or being opened or closed
	Idle     int      // sessions that no caller holds
	NoSlot   uint64   // new sessions that found no free slot
	Pooled   bool     // the DSN leads to a transaction pooler
	Activity Activity // the last sample

	ClientsStalled time.Time // when a SQL client was last found to wait long for a session
}

// QueueStats is a snapshot of a Pool's admission.
type QueueStats struct {
	Counts
	InUse      int           // permits in use, including those whose broken session is still being cleaned up
	Waiting    int           // callers in the queue
	OldestWait time.Duration // how long the first of them has waited
}

// Counts are the totals since a Pool was created.
type Counts struct {
	Served           uint64        // permits granted, except to Background work
	Held             time.Duration // the sum of the times for which permits were held
	ShedFull         uint64        // requests shed because the queue was full
	ShedLate         uint64        // requests shed because they had waited too long
	LastShed         time.Time     // when either last happened
	BackgroundServed uint64
	BackgroundShed   uint64
}

// Stats returns a snapshot.
func (p *Pool) Stats(now time.Time) Stats {
	db := p.db.Stat()
	return Stats{
		QueueStats: p.admission.stats(now),
		Limit:      p.Limit(),
		Open:       int(db.TotalConns()),
		Idle:       int(db.IdleConns()),
		NoSlot:     p.slots.denials.Load(),
		Pooled:     p.slots.behindPooler.Load(),
		Activity:   p.activity.current(now),

		ClientsStalled: p.clients.lastStall(),
	}
}

// QueueStats returns the part of Stats that needs no allocation.
func (p *Pool) QueueStats(now time.Time) QueueStats { return p.admission.stats(now) }

func (a *admission) stats(now time.Time) QueueStats {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := QueueStats{Counts: a.counts, InUse: a.inUse, Waiting: a.queue.Len()}
	s.Held += time.Duration(a.inUse) * max(now.Sub(a.heldUntil), 0)
	early, earlyAt := a.shedEarly.Load(), time.Unix(0, a.shedEarlyAt.Load())
	s.ShedFull += early
	// earlyAt is wall-clock time. It lies in the future if the clock has been set back.
	if early > 0 && earlyAt.After(s.LastShed) && time.Since(earlyAt) >= 0 {
		s.LastShed = earlyAt
	}
	// The oldest request is the first one behind the Control waiters, which go in front and are few.
	for e := a.queue.Front(); e != nil; e = e.Next() {
		w := e.Value.(*waiter)
		s.OldestWait = max(s.OldestWait, now.Sub(w.since))
		if w.class.servesClients() {
			break
		}
	}
	return s
}
