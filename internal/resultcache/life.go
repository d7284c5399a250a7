package resultcache

import (
	"time"

	"ringside/internal/cachepolicy"
)

// This file chooses the life of an entry. Only its expiry frees its memory, even if nobody reads it again. So a TTL
// above ordinaryLife is granted from a part of the memory, and shorter lives in the rest make up for that part:
//
//	the server                  Budget.TTL                   ordinaryLife                 shortLife
//	evicts freely               always
//	has another maxmemory       below half of its ceiling    below 7/8 of its ceiling     in the last eighth
//	has none                    below a third of the quota   up to half of Budget.Rate    beyond that rate
//
// The quota is what one sidecar stores at Budget.Rate in ordinaryLife, divided among the servers.
//
//   - With maxmemory, the last eighth turns over ten times as fast as with ordinaryLife. It alone takes any flow of
//     entries that the whole would take with ordinaryLife, and after a faster one it is free again sooner.
//   - Without, the three columns hold at most a third, a half and a tenth of the quota.
//
// Long lives go by the memory that the server reports, and by no account of this sidecar. So the bounds hold for any
// number of sidecars, however often they are replaced. The price is that plain keys count too. If those grow later,
// reconcile.Shortener takes the long lives back.
const (
	ordinaryLife = cachepolicy.DefaultResultTTL
	shortLife    = ordinaryLife / 10

	// spareShare is headroomShare for the memory that long lives may take. It is stricter, since what many sidecars
	// store in excess between two probes would stay for hours.
	spareShare = 64
)

// BelowHalf reports whether a server that has a limit is empty enough for long lives.
func (s Server) BelowHalf() bool { return s.Used < s.ceiling()/2 }

// NearCeiling reports whether a server has a limit, and has reached the last eighth of what results may fill.
func (s Server) NearCeiling() bool { return s.Limit > 0 && s.Used > s.lastEighth() }

func (s Server) lastEighth() int64 { return s.ceiling() / 8 * 7 }

// life returns that of an entry of size bytes. added is what the server has been given in this second, with the entry.
// The caller holds b.mu.
func (b *Budget) life(now time.Time, size int, added int64, s Server) time.Duration {
	switch {
	case b.TTL <= ordinaryLife || s.Limit == EvictsFreely:
		return b.TTL
	case s.Used > 0 && added <= b.spare(s)/spareShare:
		return b.TTL
	case s.Limit > 0 && s.Used+added <= s.lastEighth():
		return ordinaryLife
	case s.Limit == 0 && b.ordinary.take(now, float64(b.Rate)/2, size, 0):
		return ordinaryLife
	}
	return shortLife
}

// spare returns the bytes that a server has left for entries with long lives. It is negative if it has used more.
func (b *Budget) spare(s Server) int64 {
	if s.Limit > 0 {
		return s.ceiling()/2 - s.Used
	}
	quota := int64(b.Rate) * int64(ordinaryLife/time.Second) / int64(max(s.Among, 1))
	return quota/3 - s.Used
}
