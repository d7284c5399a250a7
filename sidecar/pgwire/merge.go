package pgwire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/sqlscatter"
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
	*scatter
	visible int // columns before the sort keys
	out     []byte
}

// startMerge runs a part whose rows are sorted. few says that each shard returns at most mergeWindow rows.
func (s *scatter) startMerge(fetch int, few bool) error {
	sql := s.plan.Parts[0].SQL
	columns, err := s.describeSelect(sql, s.share(s.home).addTo(s.arguments))
	if err != nil {
		return err
	}
	m := &merger{scatter: s, visible: len(columns) - len(s.plan.Order)}
	keys, err := s.newColumnArrays(columns[m.visible:])
	if err != nil {
		return err
	}
	order, known := newRowOrder(columns[m.visible:], s.plan.Order)
	switch {
	case few:
		fetch = 0 // a server uses no parallel workers for a portal that is fetched in portions
	case !known:
		fetch = mergeWindow // the home shard's session must be free in between
	}
	if s.parts, err = s.openPart(sql, append(eachFormat(s.formats, m.visible), keys.formats...), fetch); err != nil {
		return err
	}
	if s.columns, s.rows = columns[:m.visible], m.byServer(keys); known {
		s.rows = m.byOrder(order)
	}
	return sameColumns(s.home, columns, s.parts[0])
}

// keysOf appends the sort keys of a row to dst.
func (m *merger) keysOf(dst [][]byte, row message) [][]byte {
	body := row.body()
	dst = body.values(dst)
	return dst[:copy(dst, dst[m.visible:])]
}

// withoutKeys returns a row as the client gets it. It is valid until the next call.
func (m *merger) withoutKeys(row message) message {
	body := row.body()
	body.count()
	values := body.rest
	for range m.visible {
		body.bytes(max(int(int32(body.uint32())), 0))
	}
	values = values[:len(values)-len(body.rest)]
	m.out = appendHeader(m.out[:0], msgDataRow, 2+len(values))
	m.out = append(binary.BigEndian.AppendUint16(m.out, uint16(m.visible)), values...)
	return m.out
}

// byOrder merges rows whose keys the sidecar can compare.
func (m *merger) byOrder(order rowOrder) func() (message, error) {
	type head struct {
		from *cursor
		row  message // nil: it has to be read
		keys [][]byte
	}
	var heads []*head
	for _, c := range m.parts {
		heads = append(heads, &head{from: c})
	}
	return func() (message, error) {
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

// byServer merges rows whose order only a server knows. The home shard sorts the keys of a window of each shard's rows.
// That order is final until a window runs out whose shard has more.
func (m *merger) byServer(keys *columnArrays) func() (message, error) {
	windows := make([][]message, len(m.parts))
	var turns []int // the window of each next row
	return func() (row message, err error) {
		if len(turns) == 0 {
			if err = m.fill(windows); err == nil {
				turns, err = m.sort(windows, keys)
			}
			if len(turns) == 0 {
				return nil, err
			}
		}
		i := turns[0]
		row, windows[i], turns = windows[i][0], windows[i][1:], turns[1:]
		if len(windows[i]) == 0 && !m.parts[i].done {
			turns = nil
		}
		return m.withoutKeys(row), nil
	}
}

// fill tops up the windows that are at most half full, and leaves the sessions settled.
func (m *merger) fill(windows [][]message) error {
	for i, c := range m.parts {
		if len(windows[i]) <= c.fetch/2 {
			c.ready()
		}
	}
	if err := m.worker().settleAll(m.sessions); err != nil {
		return err
	}
	for i, c := range m.parts {
		size, before := c.buffered(), len(windows[i])
		for row := c.pop(); row != nil; row = c.pop() {
			windows[i] = append(windows[i], bytes.Clone(row))
		}
		if n := len(windows[i]) - before; n > 0 && c.fetch > 0 {
			c.fetch = min(max(mergeWindowBytes*n/size, 1), 4*n, maxMergeWindow)
		}
	}
	return m.worker().interrupted()
}

// sort returns for each row of the windows, in the statement's order, the index of its window.
func (m *merger) sort(windows [][]message, keys *columnArrays) (turns []int, err error) {
	var owners []int
	for i, window := range windows {
		owners = append(owners, slices.Repeat([]int{i}, len(window))...)
	}
	if len(owners) == 0 || owners[0] == owners[len(owners)-1] {
		return owners, nil
	}
	var values [][]byte
	for _, row := range slices.Concat(windows...) {
		values = m.keysOf(values[:0], row)
		keys.add(values)
	}
	args := m.share(m.home).addTo(m.arguments)
	sql := m.sortSQL(keys.take(&args), len(owners))
	c, err := m.open(m.home, args.request(sql, []int16{binaryFormat}))
	if err == nil {
		err = m.worker().settle(m.home)
	}
	if err != nil {
		return nil, err
	}
	m.cursors = m.cursors[:len(m.cursors)-1] // it has ended, and there may be very many
	for row := c.pop(); row != nil; row = c.pop() {
		turns = append(turns, owners[binary.BigEndian.Uint32(row[len(row)-4:])])
	}
	return turns, nil
}

// sortSQL numbers the n rows of a select list of keys from 0, and returns the numbers in the order of the keys. The
// first arm is never run. It gives the keys their collations.
func (m *merger) sortSQL(list string, n int) string {
	names := columnNames(m.visible + len(m.plan.Order))
	keys := names[m.visible:]
	return fmt.Sprintf("select n from (select %s, 0 as n from (%s) part (%s) where false "+
		"union all select %s, pg_catalog.generate_series(0, %d)) r order by %s, n",
		strings.Join(keys, ", "), m.plan.Parts[0].SQL, strings.Join(names, ", "), list, n-1,
		orderBy(m.plan.Order, keys))
}

func columnNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("c%d", i)
	}
	return names
}

// orderBy returns the list of an ORDER BY for keys that are the named columns of the relation r.
func orderBy(keys []sqlscatter.SortKey, names []string) string {
	list := make([]string, len(keys))
	for i, key := range keys {
		direction, nulls := "asc", "last"
		if key.Descending {
			direction = "desc"
		}
		if key.NullsFirst {
			nulls = "first"
		}
		list[i] = "r." + names[i] + " " + direction + " nulls " + nulls
	}
	return strings.Join(list, ", ")
}
