package copying

import (
	"encoding/binary"
	"regexp"
	"strconv"
)

// maxSpan is the size in bytes at which a span is full. Most rows take one byte, and the buffers between the sidecar
// and a shard hold fewer rows than that.
const maxSpan = 1 << 20

// lineMap remembers for the latest rows of a Stream which of the client's lines they are.
type lineMap struct {
	older, newer span
	last         position
}

// position is the number of a row's last line, as the shard counts and as the client does.
type position struct{ shard, client int64 }

// span has for each row after a position a varint: twice the client's lines since the previous row, plus 1 if another
// varint follows with the shard's. Without that the shard counts one line.
type span struct {
	after position
	steps []byte
}

func (m *lineMap) add(shardLines int, clientLine int64) {
	if len(m.newer.steps) >= maxSpan {
		m.older, m.newer = m.newer, span{after: m.last, steps: m.older.steps[:0]}
	}
	if step := uint64(clientLine-m.last.client) << 1; shardLines == 1 {
		m.newer.steps = binary.AppendUvarint(m.newer.steps, step)
	} else {
		m.newer.steps = binary.AppendUvarint(binary.AppendUvarint(m.newer.steps, step|1), uint64(shardLines))
	}
	m.last = position{m.last.shard + int64(shardLines), clientLine}
}

// find returns the client's number for a line of the shard, or 0 if that is not known.
func (m *lineMap) find(line int64) int64 {
	in := m.newer
	if line <= in.after.shard {
		in = m.older
	}
	if line <= in.after.shard || line > m.last.shard {
		return 0
	}
	next := func() int64 {
		n, size := binary.Uvarint(in.steps)
		in.steps = in.steps[size:]
		return int64(n)
	}
	at := in.after
	for at.shard < line {
		step := next()
		if at.client += step >> 1; step&1 == 0 {
			at.shard++
		} else {
			at.shard += next()
		}
	}
	return at.client
}

// Renumber takes the context of a shard's error in COPY of a table, and returns it with the client's line number, and
// that number. If the number is not known it is 0, and the context has a question mark. A context that is not in the
// form that most languages of the server have is returned as it is, with ok false.
func (s *Stream) Renumber(context, table string) (renumbered string, line int64, ok bool) {
	pattern, err := regexp.Compile(`(?m)^COPY ` + regexp.QuoteMeta(table) + `, [^\d\n]+(\d+)`)
	if err != nil { // the name is not UTF-8
		return context, 0, false
	}
	at := pattern.FindStringSubmatchIndex(context)
	if at == nil {
		return context, 0, false
	}
	number := "?"
	if n, err := strconv.ParseInt(context[at[2]:at[3]], 10, 64); err == nil {
		if line = s.lines.find(n); line > 0 {
			number = strconv.FormatInt(line, 10)
		}
	}
	return context[:at[2]] + number + context[at[3]:], line, true
}
