package plan

// Cache keeps analyzed statements by their shape, in a bounded number of bytes. It is not safe for concurrent use.
//
// A new statement is on probation, and is protected from its first hit on (segmented LRU). Statements that are sent
// once therefore push out only each other.
type Cache struct {
	limit     int
	entries   map[string]*cacheEntry
	probation cacheList
	protected cacheList // at most protectedPercent of the limit
}

const (
	protectedPercent = 80
	largestPercent   = 100 - protectedPercent // of one entry, so that it fits beside all protected ones

	// An estimate of the memory of an entry. A Statement keeps names and operands, but no parse tree. The overhead
	// includes what it gains after Put: its routing, and the verdict on its result.
	entryOverhead     = 3 << 10
	bytesPerShapeByte = 16
)

type cacheEntry struct {
	shape          string
	statement      *Statement
	size           int
	list           *cacheList
	previous, next *cacheEntry
}

// cacheList is a ring of entries, with the most recently used after head.
type cacheList struct {
	head cacheEntry
	size int
}

// NewCache returns an empty cache that holds about so many bytes.
func NewCache(bytes int) *Cache {
	c := &Cache{limit: bytes, entries: map[string]*cacheEntry{}}
	for _, l := range []*cacheList{&c.probation, &c.protected} {
		l.head.previous, l.head.next = &l.head, &l.head
	}
	return c
}

// Get returns the statement of a shape, or nil. It allocates nothing.
func (c *Cache) Get(shape []byte) *Statement {
	e := c.entries[string(shape)]
	if e == nil {
		return nil
	}
	e.moveTo(&c.protected)
	for c.protected.size > c.limit/100*protectedPercent {
		c.protected.head.previous.moveTo(&c.probation)
	}
	return e.statement
}

// Put keeps a statement, unless it is not Cacheable, is very large, or its shape is there already. It copies shape.
func (c *Cache) Put(shape []byte, s *Statement) {
	size := entryOverhead + bytesPerShapeByte*len(shape)
	if !s.Cacheable || size > c.limit/100*largestPercent || c.entries[string(shape)] != nil {
		return
	}
	for c.probation.size+c.protected.size+size > c.limit {
		oldest := c.probation.head.previous
		oldest.unlink()
		delete(c.entries, oldest.shape)
	}
	e := &cacheEntry{shape: string(shape), statement: s, size: size}
	e.link(&c.probation)
	c.entries[e.shape] = e
}

func (e *cacheEntry) moveTo(l *cacheList) {
	e.unlink()
	e.link(l)
}

func (e *cacheEntry) link(l *cacheList) {
	e.list, e.previous, e.next = l, &l.head, l.head.next
	e.previous.next, e.next.previous = e, e
	l.size += e.size
}

func (e *cacheEntry) unlink() {
	e.previous.next, e.next.previous = e.next, e.previous
	e.list.size -= e.size
}
