package handover

import "time"

// Bounds of expiring. A copy seldom takes longer than expiringWithin.
const (
	expiringWithin = time.Hour
	maxExpiring    = 1 << 20
)

// expiring says when copied keys will have expired, by the driver's clock. The mirror reads such a key again, which
// makes the source expire it before the switch. Otherwise no subscriber might learn of it:
//
//  1. The key's life ends. The new owner notices, and subscribers ignore it, since the key is not its own yet.
//  2. The keys change owner.
//  3. The source notices, and subscribers ignore it, since the key is not its own any more.
type expiring map[string]time.Time

// note takes note of a key that was read before now.
func (e expiring) note(p parcel, now time.Time) {
	delete(e, p.key)
	if p.at != 0 && p.life < expiringWithin.Milliseconds() && len(e) < maxExpiring {
		// Redis expires a key when its time has passed, not when it has come.
		e[p.key] = now.Add(time.Duration(p.life+1) * time.Millisecond)
	}
}

// addDue adds to keys those that have expired by now.
func (e expiring) addDue(keys map[string]struct{}, now time.Time) {
	for key, at := range e {
		if !at.After(now) {
			keys[key] = struct{}{}
		}
	}
}
