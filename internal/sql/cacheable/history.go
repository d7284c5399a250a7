package cacheable

import "time"

// A shape may miss missBurst times at once, missRate times a second, and missesPerHit times for each hit. Beyond that
// only one key in sampleOf is looked up, which is enough to notice that hits have come back.
const (
	missBurst    = 256
	missRate     = 20
	missesPerHit = 3
	sampleOf     = 64

	// slowFrom is the time from which sharing an execution saves more than its lease costs.
	slowFrom = 5 * time.Millisecond
)

// History is how a shape has fared in the cache. The zero value is that of a new one.
type History struct {
	debt     int       // misses that neither hits nor time have made up for
	refilled time.Time // when time last did
	quick    bool      // its last execution was, or left nothing to share
}

// Wants reports whether a key of the shape is worth a lookup. sample returns the key's hash, if that is needed.
func (h *History) Wants(now time.Time, sample func() uint32) bool {
	if earned := now.Sub(h.refilled) / (time.Second / missRate); earned > 0 {
		h.debt, h.refilled = h.debt-int(min(earned, time.Duration(h.debt))), now
	}
	return h.debt < missBurst || sample()%sampleOf == 0
}

// Hit notes a hit.
func (h *History) Hit() { h.debt = max(0, h.debt-missesPerHit) }

// Miss notes a lookup that has found no result.
func (h *History) Miss() { h.debt = min(h.debt+1, missBurst) }

// Ran notes how long an execution took, and whether its result was stored.
func (h *History) Ran(took time.Duration, stored bool) { h.quick = took < slowFrom || !stored }

// Slow reports whether readers that miss one key should wait for one execution. It is true of a new shape.
func (h *History) Slow() bool { return !h.quick }
