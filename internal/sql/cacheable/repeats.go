package cacheable

// recentKeys is how many hashes a shape keeps while its values never repeat.
const recentKeys = 64

// repeats tells whether the values of a shape repeat. The zero value is that of a new shape.
//
// The values count as never repeating once trialMisses results in a row have been stored, and no lookup has found an
// earlier one. Any repetition ends that, so that a cache which fills slowly is not shut out. A frequent key shows among
// the recent hashes, and a rare one when it is part of the sample that is still looked up.
type repeats struct {
	seen   bool                // a value has repeated at some time
	since  int                 // the results that were stored since then, up to trialMisses
	recent *[recentKeys]uint32 // hashes of keys, each at a place that it chooses; nil while the values repeat
}

// never reports whether the values count as never repeating.
func (r *repeats) never() bool { return r.since == trialMisses }

// lately reports whether a value has repeated within the misses that one hit pays for.
func (r *repeats) lately() bool { return r.seen && r.since < coldMissesPerHit }

// stored counts a stored result.
func (r *repeats) stored() { r.since = min(r.since+1, trialMisses) }

// note records that a value has repeated.
func (r *repeats) note() { *r = repeats{seen: true} }

// see looks for a key's hash among the recent ones, if the values count as never repeating.
func (r *repeats) see(hash uint32) {
	if !r.never() {
		return
	}
	if r.recent == nil {
		r.recent = new([recentKeys]uint32)
	}
	if place := &r.recent[hash%recentKeys]; *place == hash {
		r.note()
	} else {
		*place = hash
	}
}
