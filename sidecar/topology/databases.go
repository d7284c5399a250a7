package topology

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/ring"
	"ringside/sidecar/topology/internal/record"
)

// A whole database lives on one cache server, as that server's own database of the same number. This file says where
// each one is; databasechange.go has the changes.
//
// Database 0 is spread unless it is listed. Whole, it is a placement of plain keys that gives every vnode to one
// server, so it moves as vnodes do. Each other database is one more unit of a hand-over from its server.

// Databases is the number of databases that clients can select.
const Databases = 16

// Database is a whole database. It is of format 2.
type Database = record.Database

// handoverOf returns a test for the hand-over that takes d from its former server.
func handoverOf(d Database) func(Handover) bool {
	return func(h Handover) bool { return d.From == h.From && d.Since == h.Since }
}

// DatabaseOf returns the index in Caches of the server that has whole database n once any hand-over is done. It returns
// ring.None if database 0 is spread, or if another one has no server yet. n must be below Databases.
func (t *Topology) DatabaseOf(n int) uint16 { return t.databaseOf[n] }

// FirstServerOf returns the name of the server that whole database n got first; "" if it has had none.
func (t *Topology) FirstServerOf(n int) string { return t.content.database(n).First }

// DatabaseHandover returns the index in Handovers of the hand-over that moves database n, or -1. It is -1 for database
// 0, which moves by its vnodes: see HandoverOf.
func (t *Topology) DatabaseHandover(n int) int {
	if n == 0 || len(t.Handovers) == 0 {
		return -1
	}
	return slices.IndexFunc(t.Handovers, handoverOf(t.content.database(n)))
}

// DatabaseMove reports whether database n is on its way to another server or, if it is database 0, onto one server or
// off it. from is the server that had it whole; "" if it was spread.
func (t *Topology) DatabaseMove(n int) (from string, moving bool) {
	d := t.content.database(n)
	gathering := n == 0 && d.Server != "" && t.handing.anyIs(func(number uint64) bool { return number > 0 })
	return d.From, d.From != "" || gathering
}

// MovingDatabases returns the databases other than 0 that a hand-over moves, in ascending order.
func (t *Topology) MovingDatabases(h Handover) []int {
	var numbers []int
	for _, d := range t.content.Databases {
		if d.Number > 0 && handoverOf(d)(h) {
			numbers = append(numbers, d.Number)
		}
	}
	return numbers
}

// DatabasesOn returns the whole databases that a server has, is about to get or is handing over, in ascending order.
func (t *Topology) DatabasesOn(server string) []int { return t.content.databasesOn(server) }

func (c *Content) databasesOn(server string) []int {
	var numbers []int
	for _, d := range c.Databases {
		if server != "" && (d.Server == server || d.From == server) {
			numbers = append(numbers, d.Number)
		}
	}
	return numbers
}

func (c *Content) hasDatabase(server string) bool { return len(c.databasesOn(server)) > 0 }

// isAssigned reports whether a server has a whole database once all hand-overs are done.
func (c *Content) isAssigned(server string) bool {
	return slices.ContainsFunc(c.Databases, func(d Database) bool { return d.Server == server })
}

// movesDatabase reports whether a whole database is on its way from or to a server.
func (c *Content) movesDatabase(server string) bool {
	return slices.ContainsFunc(c.Databases, func(d Database) bool {
		return d.From != "" && (d.From == server || d.Server == server)
	})
}

// keptForDatabase reports whether a server is kept, whatever its mode, because of its whole databases. Giving a server
// up concerns only its share of a spread database 0, so a server without such a share has nothing to give up. Nor is
// an end of a move given up: its database 0 has the records that say which copy of the whole database counts.
func (t *Topology) keptForDatabase(c *Cache) bool {
	if c.GivenUp != "" || !t.content.hasDatabase(c.Name) {
		return false
	}
	return t.databaseOf[0] != ring.None || !c.holdsShare() || t.content.movesDatabase(c.Name)
}

// database returns the entry of a database; one without a server if there is none.
func (c *Content) database(n int) Database {
	if i := slices.IndexFunc(c.Databases, func(d Database) bool { return d.Number == n }); i >= 0 {
		return c.Databases[i]
	}
	return Database{Number: n}
}

// assign sets the server of a database. Topology.next works out the hand-over.
func (c *Content) assign(n int, server string) {
	d := c.entry(n)
	d.Server, d.First, d.Wanted, d.Proposed = server, cmp.Or(d.First, server), "", ""
}

// entry returns the entry of a database, which it adds if there is none.
func (c *Content) entry(n int) *Database {
	i, found := slices.BinarySearchFunc(c.Databases, n, func(d Database, n int) int { return d.Number - n })
	if !found {
		c.Databases = slices.Insert(c.Databases, i, Database{Number: n})
	}
	return &c.Databases[i]
}

func (t *Topology) indexDatabases() {
	for n := range t.databaseOf {
		t.databaseOf[n] = ring.None
	}
	for _, d := range t.content.Databases {
		if d.Server != "" {
			t.databaseOf[d.Number] = uint16(t.CacheIndex(d.Server))
		}
	}
}

// allOn returns a table that gives every vnode to one server.
func allOn(server uint16) []uint16 { return slices.Repeat([]uint16{server}, ring.Vnodes) }

func (c Content) checkDatabases() error {
	if c.Format < Format2 && (len(c.Databases) > 0 || c.KeyspaceEvents != nil) {
		return fmt.Errorf("whole databases and keyspace events need format %d", Format2)
	}
	for i, d := range c.Databases {
		switch {
		case d.Number < 0 || d.Number >= Databases || i > 0 && c.Databases[i-1].Number >= d.Number:
			return fmt.Errorf("database %d is out of range, out of order or listed twice", d.Number)
		case indexOf(c.Caches, d.Server) < 0 && d.Server != "":
			return fmt.Errorf("database %d is on unknown cache server %q", d.Number, d.Server)
		case d.From != "" && !slices.ContainsFunc(c.Handovers, handoverOf(d)):
			return fmt.Errorf("database %d names no hand-over: from %q since %d", d.Number, d.From, d.Since)
		}
	}
	return nil
}

// WithKeyspaceEvents records the value of notify-keyspace-events for all cache servers.
func WithKeyspaceEvents(t *Topology, value string) (*Topology, error) {
	if err := t.needsFormat2("recording notify-keyspace-events"); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) { next.KeyspaceEvents = &value })
}
