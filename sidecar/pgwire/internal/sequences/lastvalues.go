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

// lastValues are a client's values that no session has. Reports arrive in any order, so each has a time on the client's
// own clock, and the latest counts. The zero value is that of a new connection.
type lastValues struct {
	clock uint64
	of    map[uint32]lastValue // for currval, by the sequence's OID on the home shard
	last  lastValue            // for lastval
	// lastOf is the sequence of last, or 0 if that is not known.
	lastOf uint32
	// lostAt is when the client has last drawn unknown values from unknown sequences, and setAt when it may have called
	// setval. 0: never.
	lostAt, setAt uint64
	// written has the tables whose triggers may have drawn, oldest first, and writing those of the present statement.
	written, writing []writtenTable
}

type lastValue struct {
	at     uint64 // 0: there is none
	number int64
	known  bool
	drawn  bool // by the sidecar
}

func (v *lastValues) tick() uint64 {
	v.clock++
	return v.clock
}

func (v *lastValues) empty() bool { return len(v.of) == 0 && v.last.at == 0 }

func (v *lastValues) put(sequence uint32, value lastValue) {
	if v.of == nil {
		v.of = map[uint32]lastValue{}
	}
	if value.at >= v.of[sequence].at {
		v.of[sequence] = value
	}
}

func (v *lastValues) putLast(sequence uint32, value lastValue) {
	if value.at >= v.last.at {
		v.last = value
		v.lastOf = sequence
	}
}

// draw takes the last id that the sidecar has drawn for a statement. alone says that the statement uses no other
// sequence. Otherwise the order in which one server would use them is not known.
func (v *lastValues) draw(sequence uint32, id int64, alone bool) {
	at := v.tick()
	v.put(sequence, lastValue{at: at, number: id, known: true, drawn: true})
	v.putLast(sequence, lastValue{at: at, number: id, known: alone, drawn: true})
}

// doubt follows an error. One server may have stopped before any of the draws that the sidecar has made after since.
func (v *lastValues) doubt(since uint64) {
	for sequence, value := range v.of {
		if value.drawn && value.at > since {
			v.of[sequence] = lastValue{at: value.at}
		}
	}
	if v.last.drawn && v.last.at > since {
		v.last.known = false
	}
}

// lose takes draws whose values cannot be had: from some sequences, and with all from any other.
func (v *lastValues) lose(at uint64, sequences []uint32, all bool) {
	for _, sequence := range sequences {
		v.put(sequence, lastValue{at: at})
	}
	if all {
		v.lostAt = max(v.lostAt, at)
	}
	v.putLast(0, lastValue{at: at})
}

// loseDraws is lose for a statement that runs on another shard than the home shard.
func (v *lastValues) loseDraws(d *bind.Draws) {
	if d.Any || len(d.Others) > 0 {
		v.lose(v.tick(), d.Others, d.Any)
	}
}

// take takes the rows of ringside.last_values, of which that for lastval is the last.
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
		case len(same) == 1:
			v.putLast(same[0], value)
		default:
			v.putLast(0, value)
		}
	}
}

func (v *lastValues) literal(value lastValue) string {
	if !value.known || value.at < v.lostAt {
		return "null"
	}
	return strconv.FormatInt(value.number, 10)
}

// currvalArguments returns those of ringside.currval that follow the sequence.
func (v *lastValues) currvalArguments() string {
	var sequences, numbers, earlier []string
	for _, sequence := range slices.Sorted(maps.Keys(v.of)) {
		sequences, numbers = append(sequences, fmt.Sprint(sequence)), append(numbers, v.literal(v.of[sequence]))
		earlier = append(earlier, strconv.Itoa(v.writtenBefore(v.of[sequence])))
	}
	values := fmt.Sprintf("'{%s}', '{%s}', %t", strings.Join(sequences, ","), strings.Join(numbers, ","), v.lostAt == 0)
	if len(v.written) == 0 {
		return values
	}
	return fmt.Sprintf("%s, '{%s}', %s", values, strings.Join(earlier, ","), triggerArguments(v.written))
}

// lastvalArguments returns those of ringside.lastval. setval of the last sequence changes lastval too.
func (v *lastValues) lastvalArguments() string {
	value := v.last
	if later := v.of[v.lastOf]; value.known && later.at > value.at {
		value = later
	} else if v.lastOf == 0 && v.setAt > value.at {
		value.known = false
	}
	return fmt.Sprintf("'%d', %s", v.lastOf, v.unlessNewTrigger(v.literal(value)))
}
