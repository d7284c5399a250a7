package pgcatalog

// Sequence is one shard's copy of a sequence. The zero value is one that the shard lacks.
type Sequence struct {
	Start, Increment, Max int64
	Next                  int64 // the value that it gives next
	Cycle                 bool
}

// Imminent is the number of values within which two copies that count in ranges of their own are taken to meet.
const Imminent = 10_000

// Headroom returns how many values the lower of two rising sequences gives before it comes to those of the other one.
// meet is false if it never does.
func Headroom(a, b Sequence) (values uint64, meet bool) {
	if a.Next > b.Next {
		a, b = b, a
	}
	gap := uint64(b.Next) - uint64(a.Next)
	step, rest := uint64(a.Increment), uint64(b.Increment)
	for rest != 0 {
		step, rest = rest, step%rest
	}
	return gap / uint64(a.Increment), gap%step == 0 && a.Max >= b.Next
}

// Apart reports whether the shards' copies of a sequence give different values.
func Apart(home Sequence, others []Sequence) bool {
	all := append([]Sequence{home}, others...)
	for i, a := range all {
		if a.Increment <= 0 || a.Cycle {
			return false
		}
		for n, b := range all[:i] {
			values, meet := Headroom(a, b)
			// The home shard has given all values from its start on, so a copy that is behind it would repeat them.
			behind := n == 0 && a.Next < b.Next && a.nears(b.Start)
			if meet && (values < Imminent || behind) {
				return false
			}
		}
	}
	return true
}

// nears reports whether s is about to reach a value, or has passed it.
func (s Sequence) nears(value int64) bool {
	return value <= s.Next || (uint64(value)-uint64(s.Next))/uint64(s.Increment) < Imminent
}
