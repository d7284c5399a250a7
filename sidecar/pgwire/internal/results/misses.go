package results

import "ringside/internal/sql/cacheable"

// countMiss adds a miss to the history of its shape and to the usage of its tables. It returns Answer.InvalidatedBy.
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

// whyBackedOff returns the Answer.Bypass of a statement whose history wants no lookup.
func whyBackedOff(h *cacheable.History) string {
	if h.NeverRepeats() {
		return "it has backed off, since its values never repeat"
	}
	return "it has backed off, since few of its lookups hit"
}
