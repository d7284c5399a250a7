package exec

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

// This file merges the sorted rows of several shards. The last columns of each row are its sort keys.

// A shard that compares rows is given a window of each other's: mergeWindow rows at first, and then as many as fill
// mergeWindowBytes, up to maxMergeWindow. The sidecar holds the keys of all windows several times over.
const (
	mergeWindow      = 256
	maxMergeWindow   = 2048
	mergeWindowBytes = 64 << 10
)

// merger takes rows apart, and cuts their sort keys off.
type merger struct {
	*scattered
	sorted  []*Cursor
	visible int // columns before the sort keys
	out     []byte

	// byServer reuses these from round to round: its garbage would decide the sidecar's peak of memory.
	turns  []int  // the window of each row, in the statement's order
	answer []byte // of the home shard
}

// merge returns the columns and the rows of a part whose rows are sorted.
func (s *scattered) merge() ([]wire.Column, func() (wire.Message, error)) {
	p, part := s.prepared, s.prepared.parts[0]
	m := &merger{scattered: s, sorted: s.parts, visible: len(part.columns) - len(p.Order)}
	if p.order != nil {
		return part.columns[:m.visible], m.byOrder(p.order)
	}
	return part.columns[:m.visible], m.byServer(part.travel.with(wire.OIDInt4).newArrays())
}

// keysOf appends the sort keys of a row to dst.
func (m *merger) keysOf(dst [][]byte, row wire.Message) [][]byte {
	dst = row.Values(dst)
	return dst[:copy(dst, dst[m.visible:])]
}

// withoutKeys returns a row as the client gets it. It is valid until the next call.
func (m *merger) withoutKeys(row wire.Message) wire.Message {
	body := row.Body()
	body.Count()
	values := body.Rest
	for range m.visible {
		body.Bytes(max(int(int32(body.Uint32())), 0))
	}
	values = values[:len(values)-len(body.Rest)]
	m.out = wire.AppendHeader(m.out[:0], wire.DataRow, 2+len(values))
	m.out = append(binary.BigEndian.AppendUint16(m.out, uint16(m.visible)), values...)
	return m.out
}

// byOrder merges rows whose keys the sidecar can compare.
func (m *merger) byOrder(order rowOrder) func() (wire.Message, error) {
	type head struct {
		from *Cursor
		row  wire.Message // nil: it has to be read
		keys [][]byte
	}
	heads := each.Map(m.sorted, func(c *Cursor) *head { return &head{from: c} })
	return func() (wire.Message, error) {
		var least *head
		for _, h := range heads {
			if h.row == nil {
				var err error
				if h.row, err = m.next(h.from); err != nil {
					return nil, err
				}
				if h.row == nil {
					continue
				}
				h.keys = m.keysOf(h.keys[:0], h.row)
			}
			if least == nil || order.compare(h.keys, least.keys) < 0 {
				least = h
			}
		}
		if least == nil {
			return nil, nil
		}
		row := m.withoutKeys(least.row)
		least.row = nil
		return row, nil
	}
}

// byServer merges rows whose order only a server knows. The home shard sorts the keys of a window of each shard's rows,
// which is what its cursor holds. That order is final until a window runs out whose shard has more.
func (m *merger) byServer(keys *columnArrays) func() (wire.Message, error) {
	next := 0 // of m.turns
	return func() (wire.Message, error) {
		if next == len(m.turns) {
			next, m.turns = 0, m.turns[:0]
			err := m.fill()
			if err == nil {
				err = m.sort(keys)
			}
			if len(m.turns) == 0 {
				return nil, err
			}
		}
		c := m.sorted[m.turns[next]]
		row := c.pop()
		if next++; c.buffered() == 0 && !c.done {
			next = len(m.turns)
		}
		return m.withoutKeys(row), nil
	}
}

// fill tops up the windows that are at most half full, and leaves the sessions settled.
func (m *merger) fill() error {
	for _, c := range m.sorted {
		if c.suspended && c.bufferedRows() <= c.fetch/2 {
			c.execute()
		}
	}
	if err := m.Sessions.Settle(m.sessions...); err != nil {
		return err
	}
	for _, c := range m.sorted {
		if n := c.bufferedRows(); n > 0 && c.fetch > 0 {
			c.fetch = min(max(mergeWindowBytes*n/c.buffered(), 1), 4*n, maxMergeWindow)
		}
	}
	return m.Task.Interrupted()
}

// sort appends to m.turns the window of each row, in the statement's order. After an error it has appended nothing.
// keys has a last column for the window.
func (m *merger) sort(keys *columnArrays) error {
	hasRows := func(c *Cursor) bool { return c.buffered() > 0 }
	first := slices.IndexFunc(m.sorted, hasRows)
	if first < 0 {
		return nil
	}
	if !slices.ContainsFunc(m.sorted[first+1:], hasRows) {
		for range m.sorted[first].unread {
			m.turns = append(m.turns, first)
		}
		return nil
	}
	var values [][]byte
	held := m.holds
	for i, c := range m.sorted {
		window := wire.Int4(uint32(i))
		for row := range c.unread {
			values = append(m.keysOf(values[:0], row), window)
			for _, key := range values {
				held += len(key)
			}
			if err := m.Memory.Reserve(memory.Rows, copiesOfRows*held); err != nil {
				return err
			}
			keys.add(values)
		}
	}
	args := m.argumentsOn(m.home)
	sql := m.sortSQL(keys.take(&args))
	c, err := m.submit(m.home, Request{
		Statement: m.statementOf([]byte(sql), args.Types), Arguments: args.Encode([]int16{wire.BinaryFormat}),
	})
	if err == nil {
		c.rows = m.answer[:0]
		err = m.Sessions.Settle(m.home)
	}
	if err != nil {
		return err
	}
	m.cursors, m.answer = m.cursors[:len(m.cursors)-1], c.rows // it has ended, and there may be very many
	for row := range c.unread {
		m.turns = append(m.turns, int(binary.BigEndian.Uint32(row[len(row)-4:])))
	}
	return nil
}

// sortSQL takes a select list of keys and a window, and returns the windows in the order of the keys. The first arm is
// never run. It gives the keys their collations.
func (m *merger) sortSQL(list string) string {
	names := columnNames(m.visible + len(m.prepared.Order))
	keys := names[m.visible:]
	return fmt.Sprintf("select n from (select %s, 0 as n from (%s) part (%s) where false "+
		"union all select %s) r order by %s, n",
		strings.Join(keys, ", "), m.partSQL(0), strings.Join(names, ", "), list, orderBy(m.prepared.Order, keys))
}

func columnNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("c%d", i)
	}
	return names
}

// orderBy returns the list of an ORDER BY for keys that are the named columns of the relation r.
func orderBy(keys []scatter.SortKey, names []string) string {
	list := make([]string, len(keys))
	for i, key := range keys {
		list[i] = "r." + names[i] + " " + key.String()
	}
	return strings.Join(list, ", ")
}
