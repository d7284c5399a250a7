package sequences

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
)

// lastValues holds those of a client's values for currval and lastval that the sidecar keeps, because no session has
// them. They arrive in any order, so each has a time on the client's clock, and the latest counts. The zero value is
// the state of a new connection.
type lastValues struct {
	// clock is the client's logical time. It advances when the sidecar records an allocation, or a session begins to
	// hold values of the client. It orders the values for currval and lastval, so that the latest counts.
	clock uint64
	// bySequence maps the OID of a sequence on the home shard to the value for currval.
	bySequence map[uint32]lastValue
	// last is the value for lastval.
	last lastValue
	// lastSequence is the OID of the sequence that the value for lastval came from, or 0 if that is not known.
	lastSequence uint32
	// lostAt is the client's logical time when it may last have allocated from sequences that the sidecar cannot name,
	// or 0 if it never has. All earlier values for currval and lastval count as unknown.
	lostAt uint64
	// setAt is the client's logical time when it may last have called setval on the home shard, or 0 if it never has.
	// Any function or rule that uses a sequence counts as such a call.
	setAt uint64
	// written lists, oldest first, the tables that the client's earlier statements have written where a trigger's call
	// of nextval would have gone unnoticed. currval and lastval check them for triggers that the sidecar did not know.
	written []writtenTable
	// writing lists the tables that the current statement writes, until endWrites moves them to written. It stays empty
	// if the statement runs only in the session that has the client's latest values, which notices every nextval.
	writing []writtenTable
}

// lastValue is one value for currval or lastval.
type lastValue struct {
	// at is the client's logical time, a counter that orders its allocations from sequences, when the value was
	// allocated. It is 0 if there is no value.
	at uint64
	// number is the value itself. It is meaningful only if known is true.
	number int64
	// known is true if number is certain to be what a single server would return.
	known bool
	// bySidecar is true if the sidecar has allocated the value as an id. Only such a value becomes unknown when its
	// batch fails.
	bySidecar bool
}

// tick advances the client's logical clock, which orders its values for currval and lastval, and returns the new time.
func (v *lastValues) tick() uint64 {
	v.clock++
	return v.clock
}

// empty reports whether v has no value, known or unknown, for currval or lastval.
func (v *lastValues) empty() bool { return len(v.bySequence) == 0 && v.last.at == 0 }

// put stores value for currval of the sequence, unless v has a later one.
func (v *lastValues) put(sequence uint32, value lastValue) {
	if v.bySequence == nil {
		v.bySequence = map[uint32]lastValue{}
	}
	if value.at >= v.bySequence[sequence].at {
		v.bySequence[sequence] = value
	}
}

// putLast stores value for lastval, unless v has a later one. sequence is the OID of its sequence, or 0 if that is not
// known.
func (v *lastValues) putLast(sequence uint32, value lastValue) {
	if value.at >= v.last.at {
		v.last = value
		v.lastSequence = sequence
	}
}

// putAllocated records id, the last one that the sidecar has allocated from the sequence for a statement. alone is true
// if the statement uses no other sequence. Otherwise lastval becomes unknown, since the order in which a single server
// would use the sequences is not known.
func (v *lastValues) putAllocated(sequence uint32, id int64, alone bool) {
	at := v.tick()
	v.put(sequence, lastValue{at: at, number: id, known: true, bySidecar: true})
	v.putLast(sequence, lastValue{at: at, number: id, known: alone, bySidecar: true})
}

// markUnknownSince marks as unknown the values that the sidecar has allocated after the time since. It is called after
// an error, because a single server might have stopped before any of those allocations.
func (v *lastValues) markUnknownSince(since uint64) {
	for sequence, value := range v.bySequence {
		if value.bySidecar && value.at > since {
			v.bySequence[sequence] = lastValue{at: value.at}
		}
	}
	if v.last.bySidecar && v.last.at > since {
		v.last.known = false
	}
}

// markUnknown records that the client has allocated values at the time at that the sidecar cannot learn. lastval
// becomes unknown, and so does currval of the given sequences, or of every sequence if all is true.
func (v *lastValues) markUnknown(at uint64, sequences []uint32, all bool) {
	for _, sequence := range sequences {
		v.put(sequence, lastValue{at: at})
	}
	if all {
		v.lostAt = max(v.lostAt, at)
	}
	v.putLast(0, lastValue{at: at})
}

// markRemoteUnknown makes currval and lastval unknown for the sequences in d, from which a statement may allocate on a
// shard other than the home shard. It leaves out d.Sharded, whose ids the sidecar allocates.
func (v *lastValues) markRemoteUnknown(d *bind.Draws) {
	if d.Any || len(d.Others) > 0 {
		v.markUnknown(v.tick(), d.Others, d.Any)
	}
}

// take stores the rows that ringside.last_values has returned, as values of the time at. Each row has a sequence's OID
// and its value. The final row has the OID 0, and is the value for lastval.
func (v *lastValues) take(at uint64, rows [][][]byte) {
	seen := map[int64][]uint32{}
	for _, row := range rows {
		sequence := binary.BigEndian.Uint32(row[0])
		value := lastValue{at: at, known: row[1] != nil}
		if value.known {
			value.number = int64(binary.BigEndian.Uint64(row[1]))
		}
		switch same := seen[value.number]; {
		case sequence != 0:
			v.put(sequence, value)
			if value.known {
				seen[value.number] = append(same, sequence)
			}
		case len(same) == 1: // Only one sequence has the value of lastval, so lastval came from that sequence.
			v.putLast(same[0], value)
		default:
			v.putLast(0, value)
		}
	}
}

// literal returns value as SQL text. That is "null" if the value is unknown, or if a later unknown allocation may have
// replaced it.
func (v *lastValues) literal(value lastValue) string {
	if !value.known || value.at < v.lostAt {
		return "null"
	}
	return strconv.FormatInt(value.number, 10)
}

// currvalArguments returns, as SQL text, the arguments of ringside.currval that follow the sequence. They list all
// values for currval that v holds, and the written tables whose new triggers may have replaced them.
func (v *lastValues) currvalArguments() string {
	var sequences, numbers, earlier []string
	for _, sequence := range slices.Sorted(maps.Keys(v.bySequence)) {
		sequences = append(sequences, fmt.Sprint(sequence))
		numbers = append(numbers, v.literal(v.bySequence[sequence]))
		earlier = append(earlier, strconv.Itoa(v.writtenBefore(v.bySequence[sequence])))
	}
	values := fmt.Sprintf("'{%s}', '{%s}', %t", strings.Join(sequences, ","), strings.Join(numbers, ","), v.lostAt == 0)
	if len(v.written) == 0 {
		return values
	}
	return fmt.Sprintf("%s, '{%s}', %s", values, strings.Join(earlier, ","), triggerArguments(v.written))
}

// lastvalArguments returns the arguments of ringside.lastval as SQL text: the sequence and the value. It allows for a
// later setval of that sequence, which changes lastval too.
func (v *lastValues) lastvalArguments() string {
	value := v.last
	if later := v.bySequence[v.lastSequence]; value.known && later.at > value.at {
		value = later
	} else if v.lastSequence == 0 && v.setAt > value.at {
		value.known = false
	}
	return fmt.Sprintf("'%d', %s", v.lastSequence, v.unlessNewTrigger(v.literal(value)))
}
