package mover

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/each"
)

const (
	firstPage = 250 // rows
	minPage   = 100
	maxPage   = 50_000
	// worthwhilePage is the size below which a page is mostly its fixed cost: a dozen round trips and a commit. A
	// smaller one is hardly shorter, and each is followed by a rest.
	worthwhilePage = 250
	// minSpan and maxSpan bound how many vnodes are searched for a page. The planner's time grows with their list.
	minSpan = 512
	maxSpan = 8192
)

// cursor is how far somebody is who goes through the rows of a part. That of copying is kept on the destination.
type cursor struct {
	Table string `json:"table"`          // tables with lesser names are done
	Vnode int    `json:"vnode"`          // of this table, lesser vnodes are done
	After string `json:"past,omitempty"` // and of this vnode, rows up to this key; empty: none. ("after" was in the order of the source's collation.)
	Done  bool   `json:"done,omitempty"`
}

// pager divides the rows that a part has on one shard into pages that take about as long as they may: ranges of vnode and key. Together they cover all vnodes and
// keys, those without rows there too, so that who compares them finds what another shard has more.
//
// No statement of it looks at more rows than a page has: there may be so many that a single statement about all of them would take longer than one may. And each is
// bounded to a range, which makes the planner use the index where it might read the whole table for a list of vnodes.
type pager struct {
	cursor
	tables []table
	scope  *scope
	vnodes []uint16 // of the part, in order
	at     int      // index in tables
	size   int      // rows of the next page
	most   int      // rows of any page
	span   int      // vnodes that are searched for the next page
	// longest is how long a page may take for the sake of being worthwhile.
	longest time.Duration
	// indexer, if not nil, knows the tables that are one page each, since any page of them would read all their rows.
	indexer *indexer
}

func newPager(at cursor, tables []table, s *scope) *pager {
	c := &pager{cursor: at, tables: tables, scope: s, vnodes: slices.Sorted(slices.Values(s.vnodes)), size: firstPage, most: maxPage, span: maxSpan}
	for c.at < len(tables) && tables[c.at].Name < at.Table {
		c.at++
	}
	return c
}

// page is a piece of one table.
type page struct {
	at     int // index of the table
	table  *table
	vnodes []uint16 // whose rows these are; of the first and the last one perhaps not all
	where  string
	next   cursor
	rows   int64 // on the source, once they were compared
	// unsized says that its size is not the pager's choice, so its time says nothing of the next one's.
	unsized bool
}

// plan finds the next page. ok is false when there is none.
func (c *pager) plan(ctx context.Context, s *side) (p page, ok bool, err error) {
	for ; c.at < len(c.tables); c.at++ {
		t := &c.tables[c.at]
		if c.Table != t.Name {
			c.cursor = cursor{Table: t.Name}
		}
		first, there := slices.BinarySearchFunc(c.vnodes, c.Vnode, func(v uint16, at int) int { return int(v) - at })
		if !there {
			c.After = "" // it is of a vnode before
		}
		if first < len(c.vnodes) && c.indexer != nil && c.indexer.small[t.Name] {
			return c.rest(t, c.vnodes[first:]), true, nil
		}
		if first < len(c.vnodes) {
			p, err = c.piece(ctx, s, t, c.vnodes[first:min(first+c.span, len(c.vnodes))])
			return p, err == nil, err
		}
	}
	return page{}, false, nil
}

// rest is the page of all that a table has of vnodes.
func (c *pager) rest(t *table, vnodes []uint16) page {
	return page{
		at: c.at, table: t, vnodes: vnodes, where: t.within(vnodes) + c.scope.also(t),
		next: cursor{Table: t.Name, Vnode: int(vnodes[len(vnodes)-1]) + 1}, unsized: true,
	}
}

// piece is the page that begins at the cursor, of vnodes that begin there.
func (c *pager) piece(ctx context.Context, s *side, t *table, vnodes []uint16) (page, error) {
	p := page{at: c.at, table: t, vnodes: vnodes, next: cursor{Table: t.Name, Vnode: int(vnodes[len(vnodes)-1]) + 1}}
	bounds := ""
	if c.After != "" {
		bounds = fmt.Sprintf(" and (%s, %s) > (%d, %s)", t.vnode(), t.order(), c.Vnode, c.After)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	// Until the table is analyzed the planner knows nothing of an expression's values. It expects few rows, and would
	// read and sort all those of the vnodes for each page.
	last, err := rowWith(ctx, s.conn, "enable_sort = off", t.lastOf(t.inOrder(vnodes)+c.scope.also(t)+bounds, c.size))
	if err != nil {
		return page{}, s.blame(err)
	}
	if last != nil {
		vnode, err := strconv.ParseUint(last[0], 10, 16)
		if err != nil {
			return page{}, err
		}
		bounds += fmt.Sprintf(" and (%s, %s) <= (%d, %s)", t.vnode(), t.order(), vnode, last[1])
		p.next = cursor{Table: t.Name, Vnode: int(vnode), After: last[1]}
		n, _ := slices.BinarySearch(vnodes, uint16(vnode))
		p.vnodes = vnodes[:n+1]
	}
	p.where = t.within(p.vnodes) + c.scope.also(t) + bounds
	return p, nil
}

// lastOf is the query for the vnode and the key of the last row of a page. It asks for the index's columns alone, so
// that the server can take the vnode from there. The key's literal is made outside: the server would make one of each
// row that it skips.
func (t *table) lastOf(where string, size int) string {
	return fmt.Sprintf(`select ringside_at, %s from (select %s as ringside_at, %s from %s where %s order by 1, %s offset %d limit 1) as ringside_last`,
		t.keyLiteral(), t.vnode(), t.key(), t.Name, where, t.order(), size-1)
}

// taken moves the cursor past a page that is done, and adapts the size of the next one to how long that took.
func (c *pager) taken(p page, took, want time.Duration) {
	if c.cursor = p.next; p.unsized {
		return
	}
	c.span = min(max(4*len(p.vnodes), minSpan), maxSpan)
	took = max(took, time.Millisecond)
	size := int(float64(c.size) * min(max(float64(want)/float64(took), 0.5), 2))
	worthwhile := min(int(float64(c.size)*float64(c.longest)/float64(took)), worthwhilePage)
	c.size = min(max(size, worthwhile, minPage), c.most)
}

// only is what a page has of some of its vnodes.
func (p page) only(vnodes []uint16) page {
	p.vnodes = vnodes
	if len(vnodes) > 0 {
		p.where = p.table.within(vnodes) + " and " + p.where
	}
	return p
}

// together are those of some pages that are of one table, as conditions that are met by all rows of some of them. Pure.
func together(pages []page, at int) (conditions []string) {
	ofTable := each.Filter(pages, func(p page) bool { return p.at == at })
	all := each.Map(ofTable, func(p page) string { return "(" + p.where + ")" })
	for some := range slices.Chunk(all, pagesTogether) {
		conditions = append(conditions, "("+strings.Join(some, " or ")+")")
	}
	return conditions
}

// pagesTogether is how many pages one statement is about at most.
const pagesTogether = 64

// inOrder is within for who wants rows in the order of the index, and only what is in that. Of a list the planner weighs each number, and rather sorts all their rows than to read the index
// until there are enough; where they are half of what lies between them or more, it is not told that a list is about that column.
func (t *table) inOrder(vnodes []uint16) string {
	if first, last := vnodes[0], vnodes[len(vnodes)-1]; 2*len(vnodes) < int(last)-int(first)+1 {
		return t.within(vnodes)
	}
	return t.vnodeAmong(vnodes, " + 0")
}

// within is the condition that a row's vnode is one of these, in order, of which there is one at least.
func (t *table) within(vnodes []uint16) string { return t.vnodeAmong(vnodes, "") }

func (t *table) vnodeAmong(vnodes []uint16, disguise string) string {
	first, last := vnodes[0], vnodes[len(vnodes)-1]
	between := fmt.Sprintf("%s between %d and %d", t.vnode(), first, last)
	if int(last)-int(first)+1 == len(vnodes) {
		return between
	}
	return between + " and " + t.vnode() + disguise + " = any(" + numbers(vnodes) + ")"
}
