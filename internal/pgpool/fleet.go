package pgpool

import (
	"strings"
	"sync/atomic"
	"time"

	"ringside/internal/finding"
	"ringside/internal/wait"
)

// The first slots of a server are reserved for the pools of the sidecars, which serve rows and probes. The others are
// client slots. A pool may take any slot, and takes the lowest; a client session takes the highest client slot. So SQL
// clients can never have the reserved slots, however long they keep their sessions, and no number of sidecars takes
// more than half of the slots from them.

// contentionMemory is how long SQL clients count as short of slots after one of their sessions has found none free.
const contentionMemory = 30 * time.Second

// Fleet is what gossip says of the sidecars that share a server. It only tunes how they share: the server grants each
// slot once, whatever they believe. The zero value stands for a sidecar that is alone.
type Fleet struct {
	Sidecars int // the live ones, this one included
	SQL      int // those of them that have the SQL port
	// Reaper says that this is one of the few sidecars that end the transactions of a frozen one (reaper.go).
	Reaper bool
}

// probing is how many sidecars may need a session for their probes: the pollers, and each one whose SQL clients have
// sessions. The others need one only for a request.
func (f Fleet) probing() int { return min(f.Sidecars, f.SQL+wait.Pollers) }

// reservedSlots is how many slots client sessions cannot take: one for each of the sidecars that probe, up to half of
// all; two where that is no more than a third; and at least a quarter.
func reservedSlots(slots, sidecars int) int {
	sidecars = max(sidecars, 1)
	return max(min(sidecars, slots-slots/2), min(2*sidecars, slots/3), slots/4)
}

// ClientSlots is how many sessions the SQL clients can have, if so many sidecars all have the SQL port. Behind a
// transaction pooler no pool takes a slot.
func ClientSlots(budget, sidecars int, pooled bool) int {
	slots := Slots(budget)
	if pooled {
		return slots
	}
	return slots - reservedSlots(slots, sidecars)
}

// contention is what a pool knows of the competition for its server's slots. It takes no lock.
type contention struct {
	fleet    atomic.Pointer[Fleet]
	deniedAt atomic.Pointer[time.Time] // when a client session of any sidecar was last known to lack a slot
}

func (c *contention) note(now time.Time) { c.deniedAt.Store(&now) }

func (c *contention) recent() bool {
	at := c.deniedAt.Load()
	return at != nil && time.Since(*at) < contentionMemory
}

// SetFleet may be called at any time.
func (p *Pool) SetFleet(f Fleet) { p.contention.fleet.Store(&f) }

func (p *Pool) fleet() Fleet { return *p.contention.fleet.Load() }

func (p *Pool) reservedSlots() int {
	if p.slots.behindPooler.Load() {
		return 0
	}
	return reservedSlots(p.slots.count(), p.fleet().probing())
}

func (p *Pool) clientSlots() int { return p.slots.count() - p.reservedSlots() }

// poolSlots is how many slots the pools of all sidecars can count on at present.
func (p *Pool) poolSlots() int {
	if p.contention.recent() {
		return p.reservedSlots()
	}
	return p.slots.count()
}

// TakesTurns reports whether the sidecars outnumber the slots that their pools can count on. The pool then keeps no
// idle session beyond keptSlots, so that a sidecar with work seldom has to wait for another one to notice it.
func (p *Pool) TakesTurns() bool {
	return p.slots.contested.Load() && !p.slots.behindPooler.Load() && p.fleet().Sidecars > p.poolSlots()
}

// keptSlots is how many of the first slots may have idle sessions while sidecars take turns.
func (p *Pool) keptSlots() int {
	f, slots := p.fleet(), p.slots.count()
	if f.SQL > 0 {
		slots = p.reservedSlots()
	}
	return keptSlots(slots, f.Sidecars)
}

// keptSlots falls with the shortage. If a few sidecars too many made all of them connect for each request, the server
// would spend its time on starting processes.
func keptSlots(slots, sidecars int) int { return slots * slots / max(sidecars, slots+1) }

// clientsTakeTurns is TakesTurns for the sessions of SQL clients.
func (p *Pool) clientsTakeTurns() bool {
	return p.TakesTurns() || p.clientsAreShort()
}

// clientsAreShort reports whether the sidecars with the SQL port outnumber the client slots, and one has lacked a slot.
func (p *Pool) clientsAreShort() bool {
	return p.fleet().SQL > p.clientSlots() && p.contention.recent()
}

// Shortfall is by how many the sidecars outnumber the slots. An idle sidecar needs none, so it is 0 unless this pool
// has lately found no slot free. It is 0 behind a transaction pooler.
func (p *Pool) Shortfall() int {
	if p.slots.behindPooler.Load() || !p.slots.scarce() {
		return 0
	}
	return max(-int(p.limiter.share.Load()), p.fleet().Sidecars-p.poolSlots(), 0)
}

// Shortage reports a Shortfall, or too few connection slots for the sidecars that have the SQL port. It is zero if the
// budget suffices.
func (p *Pool) Shortage() finding.Finding {
	primary, _, _ := strings.Cut(p.cfg.Name, "/") // a replica has its primary's budget
	raise := "raise the budget (ringside shard set " + primary + " --max-connections N)"
	switch short, slots := p.Shortfall(), p.poolSlots(); {
	case short > 0:
		return finding.Newf("%d sidecars take turns at %d connection slots, so requests wait or fail with OVERLOADED",
			slots+short, slots).Fixf("%s, or put a transaction pooler in front of the server", raise)
	case p.fleet().SQL > 0 && p.slots.contested.Load() && p.clientSlots() == 0:
		return finding.Finding{Cause: "the budget has no connection slot for SQL clients", Fix: raise}
	case p.clientsAreShort():
		return finding.Newf("%d sidecars take turns at %d connection slots for SQL, so statements wait or fail with 53300",
			p.fleet().SQL, p.clientSlots()).Fixf("%s, or give the SQL port to fewer processes", raise)
	}
	return finding.Finding{}
}

// Shortage is the Shortage of the pool that c belongs to.
func (c *Clients) Shortage() finding.Finding { return c.pool.Shortage() }
