package failover

// margin is how many values a sequence skips beyond the last id or mark that any shard shows. They stand for the ids
// that no scan can find: those of open or prepared transactions, of sidecars' blocks, and those that clients hold.
const margin = 1 << 16

// marginShare limits the margin to a part of the values that a sequence has left.
const marginShare = 64

// span is the values that a sequence has yet to give. It may descend. Distances are unsigned, since they can exceed
// the range of int64.
type span struct {
	last, end, increment int64 // last has been given; end may be
}

func (s span) step() uint64 { return uint64(max(s.increment, -s.increment)) }

// distance returns how far v is beyond the last value; 0 if it is not.
func (s span) distance(v int64) uint64 {
	switch {
	case s.increment > 0 && v > s.last:
		return uint64(v) - uint64(s.last)
	case s.increment < 0 && v < s.last:
		return uint64(s.last) - uint64(v)
	}
	return 0
}

func (s span) left() uint64 { return s.distance(s.end) / s.step() }

// after returns the value that is n draws ahead.
func (s span) after(n uint64) int64 { return s.last + int64(n)*s.increment }

// before returns s without the values of another shard's copy of the sequence, which has given copyLast. If that copy
// counts in a range of its own further on, following its ids would put both into one range. A copy within the
// margin has no such range: it was set to a position that the home shard has lost.
func (s span) before(copyLast int64) span {
	if d := s.distance(copyLast); d/s.step() > margin && d%s.step() == 0 {
		s.end = s.after(min(s.left(), d/s.step()/2))
	}
	return s
}

// covers reports whether a raise that finds the last value as a mark is sure to pass v.
func (s span) covers(v int64) bool {
	d := s.distance(v)
	return v == s.last || d > 0 && d <= s.distance(s.target(0))/2
}

// horizon is the last value that may have been drawn. An id in the far half of a large span was chosen by hand, like
// 2147483647, and following it would use up the sequence.
func (s span) horizon() int64 { return s.after(max(s.left()/2, min(s.left(), margin))) }

// target returns the value to set the sequence to, if the furthest id up to the horizon is at the distance used. It
// goes by whole increments, so copies that are set apart stay so.
func (s span) target(used uint64) int64 {
	drawn := used / s.step()
	return s.after(drawn + min(margin, (s.left()-drawn)/marginShare))
}
