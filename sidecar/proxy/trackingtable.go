package proxy

// claim says that a client may keep a value of a key.
type claim struct {
	owner *tracking
	key   string
	// reads counts the reads that rely on it. A read of a row withdraws when it misses: see trackingrows.go.
	reads      int
	prev, next *claim // the other claims of the key
}

// claimTable has the claims of one worker's clients by key. As in Redis, a key is a name in any database.
type claimTable struct {
	first map[string]*claim
	items int
	bytes int // an estimate of the memory that they take
}

const (
	// trackingBytes bounds the tables of a sidecar's loops together.
	trackingBytes = 128 << 20
	// defaultTrackingKeys is Redis's default of tracking-table-max-keys.
	defaultTrackingKeys = 1_000_000
	// claimBytes is what a claim takes beside its key, with its places in two maps.
	claimBytes = 160
)

// add counts a read of a key by a client.
func (x *claimTable) add(t *tracking, key []byte) *claim {
	c := t.claims[string(key)]
	if c == nil {
		c = &claim{owner: t, next: x.first[string(key)]}
		if c.next != nil {
			c.key, c.next.prev = c.next.key, c
		} else {
			c.key = string(key)
		}
		if x.first == nil {
			x.first = map[string]*claim{}
		}
		if t.claims == nil {
			t.claims = map[string]*claim{}
		}
		x.first[c.key], t.claims[c.key] = c, c
		x.items++
		x.bytes += claimBytes + len(key)
	}
	c.reads++
	return c
}

// remove takes a claim out of the table. It reports false if c is nil or has been removed before.
func (x *claimTable) remove(c *claim) bool {
	if c == nil || c.owner.claims[c.key] != c {
		return false
	}
	delete(c.owner.claims, c.key)
	switch {
	case c.prev != nil:
		c.prev.next = c.next
	case c.next != nil:
		x.first[c.key] = c.next
	default:
		delete(x.first, c.key)
	}
	if c.next != nil {
		c.next.prev = c.prev
	}
	c.prev, c.next = nil, nil
	x.items--
	x.bytes -= claimBytes + len(c.key)
	return true
}

// withdraw takes back one read of a claim, and the claim with its last read.
func (x *claimTable) withdraw(c *claim) {
	if c.reads--; c.reads == 0 {
		x.remove(c)
	}
}

// removeAll takes out all claims of a client.
func (x *claimTable) removeAll(t *tracking) {
	for _, c := range t.claims {
		x.remove(c)
	}
	t.claims = nil
}
