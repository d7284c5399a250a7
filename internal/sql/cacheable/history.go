package cacheable

import "time"

// A shape pays for its misses from two accounts, which its hits and time fill. While either is empty, only one key in
// sampleOf is looked up, which is enough to notice that hits have come back.
//
//   - The trial soon stops a shape whose keys never repeat, or whose results do not last. A few hits pay for many cold
//     misses, since a cache that is filling has few.
//   - The balance lets a shape fill the cache once, and from then on asks one hit for missesPerHit misses.
//
// Time pays for all misses of a shape that is rarely run. So a shape also backs off while its values never repeat
// (repeats.go).
const (
	missRate     = 20 // a second, for nothing
	missesPerHit = 3
	sampleOf     = 64

	trialMisses      = 256
	coldMissesPerHit = 33
	warmingMisses    = 1 << 16
	// mostCredit bounds what hits save up for the refill after a loss, in misses.
	mostCredit = 1 << 18

	// slowFrom is the time from which sharing an execution saves more than its lease costs.
	slowFrom = 5 * time.Millisecond
)

// History is how a shape has fared in the cache. The zero value is that of a new one.
type History struct {
	trial, balance int       // below 0: a debt
	refilled       time.Time // when time last paid
	cold           bool      // its last miss has found no result at all
	quick          bool      // its last execution was, or left nothing to share

	repeats repeats
}

// Wants reports whether a key of the shape is worth a lookup. sample returns the key's hash, if that is needed.
func (h *History) Wants(now time.Time, sample func() uint32) bool {
	if earned := int(min(now.Sub(h.refilled)/(time.Second/missRate), warmingMisses)); earned > 0 {
		h.trial = max(h.trial, min(h.trial+earned, 0))
		h.balance = max(h.balance, min(h.balance+earned, 0))
		h.refilled = now
	}
	if !h.BackedOff() {
		return true
	}
	hash := sample()
	h.repeats.see(hash)
	return !h.BackedOff() || hash%sampleOf == 0
}

// BackedOff reports whether only a sample of the keys is looked up.
func (h *History) BackedOff() bool {
	return h.trial <= -trialMisses || h.balance <= -warmingMisses || h.NeverRepeats()
}

// NeverRepeats reports whether the shape has backed off because nobody asks again for the results that it stores.
func (h *History) NeverRepeats() bool { return h.repeats.never() }

// Repeats reports whether a lookup has lately found an earlier result, valid or not. Otherwise the shape would gain
// nothing if its results outlasted more writes.
func (h *History) Repeats() bool { return h.repeats.lately() }

// Hit notes a hit. A sample's hit in a cold cache begins a new trial, since it stands for the keys that were passed
// over.
func (h *History) Hit() {
	h.repeats.note()
	if h.cold && h.trial <= -trialMisses {
		h.trial = 0
	}
	h.trial = min(h.trial+coldMissesPerHit, mostCredit)
	h.balance = min(h.balance+missesPerHit, mostCredit)
}

// Miss notes a lookup that has found no result.
func (h *History) Miss() { h.pay(1) }

// Invalidated notes a lookup that has found a result from before a write.
func (h *History) Invalidated() {
	h.repeats.note()
	h.pay(coldMissesPerHit / missesPerHit)
}

func (h *History) pay(fromTrial int) {
	h.cold = fromTrial == 1
	h.trial = max(h.trial-fromTrial, -trialMisses)
	h.balance = max(h.balance-1, -warmingMisses)
}

// forgive drops the debts, when the shape's tables have other definitions or keyed columns.
func (h *History) forgive() { h.trial, h.balance = max(h.trial, 0), max(h.balance, 0) }

// Ran notes how long an execution took, and whether its result was stored.
func (h *History) Ran(took time.Duration, stored bool) {
	h.quick = took < slowFrom || !stored
	if stored {
		h.repeats.stored()
	}
}

// Slow reports whether readers that miss one key should wait for one execution. It is true of a new shape.
func (h *History) Slow() bool { return !h.quick }

// Worth returns for how many hits of a quick statement one counts that saves this time.
func Worth(took time.Duration) uint64 { return 1 + uint64(took/slowFrom) }
