package pgpool

import (
	"cmp"
	"slices"
	"time"
)

// The first slots of a server are reserved for the pools of the sidecars, which serve rows and probes. The others are
// client slots. A pool may take any slot, and takes the lowest; a client session takes the highest client slot. So SQL
// clients can never have the reserved slots, however long they keep their sessions.
//
// Every sidecar divides the client slots by the same rule from the same census (census.go), and acts on its own part.
// Two sidecars may see slightly different censuses. That can waste a connection attempt, but the server grants each
// slot only once.

const (
	// A contested slot changes hands once its holder has had it for a turn, and the other sidecar has waited for one.
	// The turn is short for a sidecar's only session, since its clients wait meanwhile, and long for any further one.
	shortTurn = 500 * time.Millisecond
	longTurn  = 10 * time.Second
)

// reservedSlots is how many slots client sessions cannot take: one for each sidecar, two where that is no more than a
// third of all, and at least a quarter.
func reservedSlots(slots, sidecars int) int {
	return min(max(sidecars, min(2*sidecars, slots/3), slots/4), slots)
}

// clientSlots is how many client sessions one sidecar can have at most. Behind a transaction pooler no pool takes a
// slot and no session can hold a claim, so each sidecar gets an equal part of all slots.
func clientSlots(slots, sidecars int, pooled bool) int {
	if pooled {
		return slots / sidecars
	}
	return slots - reservedSlots(slots, sidecars)
}

// claim is what one sidecar tells the others of its client sessions.
type claim struct {
	Usage
	age time.Duration // since Held changed, or the first session was wanted
	pid uint32        // of the session that holds the claim

	owner int // the key of LockOwner that marks the sidecar's client sessions; 0: they have no mark
}

// allot divides capacity among the claims by max-min fairness, and returns how many sessions each should have. Pinned
// sessions stay where they are. Slots that no sidecar wants stay with the sessions that have them.
func allot(claims []claim, capacity int) []int {
	targets, left, active := make([]int, len(claims)), capacity, 0
	for i, c := range claims {
		targets[i] = c.Pinned
		left -= c.Pinned
		if c.Wanted > 0 {
			active++
		}
	}
	fair := (capacity + active - 1) / max(active, 1)
	for ; left > 0; left-- {
		best, bestBid := -1, bid{}
		for i, c := range claims {
			if targets[i] >= max(c.Wanted, c.Held) {
				continue
			}
			if b := c.bid(targets[i], fair); best < 0 || b.before(bestBid) {
				best, bestBid = i, b
			}
		}
		if best < 0 {
			break
		}
		targets[best]++
	}
	return targets
}

// standing orders the sidecars that have been allotted equally many sessions.
type standing uint8

const (
	inTurn    standing = iota // holds the slot, and its turn is not over
	waitedOut                 // has waited for a turn
	afterTurn                 // holds the slot
	waiting
	unwanted // holds the slot without using it; comes last, however few sessions it has
)

// bid is a claim's case for one more slot.
type bid struct {
	rank     int
	standing standing
	order    time.Duration
	pid      uint32
}

// bid returns c's case for a slot beyond the allotted ones. Pinned sessions up to the fair number do not count against
// the first session that the other clients can share: one LISTEN must not leave them without any.
func (c claim) bid(allotted, fair int) bid {
	b, turn := bid{rank: allotted, order: c.age, pid: c.pid}, longTurn
	if allotted == c.Pinned && c.Pinned <= fair {
		b.rank, turn = 0, shortTurn
	}
	switch holds := allotted < c.Held; {
	case allotted >= c.Wanted:
		b.rank, b.standing = maxClaimed, unwanted
	case holds && c.age < turn:
		b.standing = inTurn
	case holds:
		b.standing = afterTurn
	case c.age >= turn:
		b.standing, b.order = waitedOut, -c.age
	default:
		b.standing, b.order = waiting, -c.age
	}
	return b
}

func (b bid) before(o bid) bool {
	return cmp.Or(cmp.Compare(b.rank, o.rank), cmp.Compare(b.standing, o.standing), cmp.Compare(b.order, o.order),
		cmp.Compare(b.pid, o.pid)) < 0
}

// verdict is what one census means for this sidecar.
type verdict struct {
	Allowance
	target    int // client sessions that are allotted to it
	sidecars  int
	poolShare int // sessions that its pool may hold beside all client sessions; 0: no bound
	// vacate says that the pool should leave the client slots: they are wanted, and a reserved slot is free.
	vacate bool
	// crowded says that client sessions leave fewer slots than there are sidecars.
	crowded bool

	slots   map[int]uint32 // the process in each slot; nil if there was no census
	holders []uint32       // the processes that have had a slot lately
}

// judge draws the conclusions from a census for the sidecar whose claim is held by the process own.
func judge(c census, own uint32, slots, sidecars int) verdict {
	self := slices.IndexFunc(c.claims, func(c claim) bool { return c.pid == own })
	if self < 0 {
		return verdict{sidecars: sidecars}
	}
	reserved := reservedSlots(slots, sidecars)
	capacity, mine := slots-reserved, c.claims[self]
	targets := allot(c.claims, capacity)
	v := verdict{target: targets[self], sidecars: sidecars}
	var allotted, held, due int
	for i, other := range c.claims {
		allotted += targets[i]
		held += other.Held
		due += max(targets[i]-other.Held, 0)
		if other.Held < mine.Held && max(other.Held, targets[i]) < other.Wanted {
			v.Yield = true
		}
	}
	free := c.free(reserved+1, slots)
	v.Open = min(v.target, mine.Held+free)
	v.Keep = v.target + max(capacity-allotted, 0)
	v.Denied = v.target < mine.Wanted
	v.poolShare = max((slots-allotted)/sidecars, 1)
	v.vacate = due > free && c.free(1, reserved) > 0
	v.crowded = held > slots-sidecars
	return v
}

// judgePooled is judge behind a transaction pooler.
func judgePooled(u Usage, slots, sidecars int) verdict {
	n := clientSlots(slots, sidecars, true)
	return verdict{Allowance: Allowance{Open: n, Keep: n, Denied: u.Wanted > n}, target: n, sidecars: sidecars}
}
