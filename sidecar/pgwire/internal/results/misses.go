package results

import "ringside/internal/sql/cacheable"

// countMiss records a miss of shape, a SELECT, in its own history, by which a statement that rarely hits comes to skip
// the cache, and in the hit and miss counters of its tables. It returns the table whose write has caused the miss, or
// "" if there is none.
func (r *Read) countMiss(shape *cacheable.Select) (invalidatedBy string) {
	if ended := r.lookup.Ended; ended != nil && ended.Table != "" {
		invalidatedBy = ended.Table
		shape.History.Invalidated()
	} else {
		shape.History.Miss()
	}
	r.needs.count(0, shape.History.Repeats())
	return invalidatedBy
}

// whyBackedOff returns the reason for the bypass of a statement whose history says that a lookup is not worthwhile.
func whyBackedOff(h *cacheable.History) string {
	if h.NeverRepeats() {
		return "it has backed off, since its values never repeat"
	}
	return "it has backed off, since few of its lookups hit"
}
