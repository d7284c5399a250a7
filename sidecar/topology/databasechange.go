package topology

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/ring"
)

// Offer is what a cache server has said of its fitness for whole databases.
type Offer struct {
	Databases int  // it has the databases 0 to Databases-1
	EvictsAll bool // it has a memory limit, and a policy that evicts keys without an expiry
	AOF       bool
	Version   Version
}

// Version is the major and minor number of the Redis whose data a server can hold; zero if it is not known.
type Version [2]int

// OfferOf makes the offer of a server from the fields of its INFO. databases is how many it has.
func OfferOf(info func(field string) string, databases int) Offer {
	o := Offer{
		Databases: databases,
		EvictsAll: info("maxmemory") != "0" && strings.HasPrefix(info("maxmemory_policy"), "allkeys-"),
		AOF:       info("aof_enabled") == "1",
		Version:   parseVersion(info("redis_version")),
	}
	// Every Valkey calls itself Redis 7.2. From Valkey 9 on it has the expiry of hash fields, as Redis 7.4 does.
	if parseVersion(info("valkey_version"))[0] >= 9 && o.Version.olderThan(Version{7, 4}) {
		o.Version = Version{7, 4}
	}
	return o
}

func parseVersion(text string) (v Version) {
	_, _ = fmt.Sscanf(text, "%d.%d", &v[0], &v[1]) // what cannot be read stays zero
	return v
}

func (v Version) olderThan(other Version) bool { return slices.Compare(v[:], other[:]) < 0 }

// ServerFor chooses a server for whole database n; "" if none will do. That is WantedFor, if there is one. Else offers
// is by the name of a server, and only active servers in it are considered; nil takes every one for fit. Servers that
// do not evict all keys come first, then those with AOF, then those that keep their plain keys, and a hash of name and
// number decides the rest: all sidecars choose alike.
func (t *Topology) ServerFor(n int, offers map[string]Offer) string {
	return cmp.Or(t.WantedFor(n), t.content.serverFor(n, offers, Version{}))
}

// WantedFor returns Database.Wanted of database n, unless that server is draining or has been removed.
func (t *Topology) WantedFor(n int) string {
	if i := t.CacheIndex(t.content.database(n).Wanted); i >= 0 && t.Caches[i].State != Draining {
		return t.Caches[i].Name
	}
	return ""
}

// serverFor makes the choice by offers. source is the version of the server that has the keys: an older one may be
// unable to store them, so it comes last among those that are alike in eviction and AOF.
func (c *Content) serverFor(n int, offers map[string]Offer, source Version) string {
	var best string
	var bestRank []uint64
	for _, s := range c.Caches {
		if s.State != Active || s.RunID == "" || offers != nil && offers[s.Name].Databases <= n {
			continue
		}
		// The change that is being carried out may be taken back, and take the server away again.
		stays := !slices.ContainsFunc(c.Undo, func(u Undo) bool { return u.Name == s.Name && u.State != Active })
		kept := s.PlainKeys == Keep || s.PlainKeys == "" && s.Kept != ""
		sum := sha256.Sum256(fmt.Append(nil, n, " ", s.Name))
		offer := offers[s.Name]
		rank := []uint64{
			bit(stays), bit(!offer.EvictsAll), bit(offer.AOF), bit(!offer.Version.olderThan(source)), bit(kept),
			binary.BigEndian.Uint64(sum[:]),
		}
		if slices.Compare(rank, bestRank) > 0 {
			best, bestRank = s.Name, rank
		}
	}
	return best
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// PlaceDatabase gives a database other than 0 its first server, and carries no keys. It works during another change.
// A database that has a server already keeps it.
func (t *Topology) PlaceDatabase(n int, server string) (*Topology, error) {
	c, err := t.serverOfRequest(n, server)
	switch {
	case err != nil:
		return nil, err
	case n == 0:
		return nil, refuse("database 0 has keys on all cache servers: it can only be moved")
	case t.databaseOf[n] != ring.None:
		return t, nil
	case !c.present() || c.Leaving:
		return nil, refuse("cache server %s is not in use at present, so it cannot take database %d", server, n)
	}
	return t.next(func(next *Content) { next.assign(n, server) })
}

// ProposeDatabase records the server that a database without one is about to get. No client uses it there yet.
//
// Without a catalog a topology can be displaced by a rival after clients have used it. So a database is placed only
// once all sidecars have the proposal: then every rival of the placement names the same server.
func (t *Topology) ProposeDatabase(n int, server string) (*Topology, error) {
	if placed, err := t.PlaceDatabase(n, server); err != nil || placed == t {
		return placed, err
	}
	return t.next(func(next *Content) { next.entry(n).Proposed = server })
}

// ProposedFor returns the server that ProposeDatabase has recorded for database n; "" if there is none.
func (t *Topology) ProposedFor(n int) string { return t.content.database(n).Proposed }

// DatabaseGivenUp reports whether database n was given up with its server, and has not got another one yet. Keys that
// other servers have under its number may then be left from a move: outdated, or only a part.
func (t *Topology) DatabaseGivenUp(n int) bool {
	d := t.content.database(n)
	return n > 0 && d.Server == "" && d.First != ""
}

// MoveDatabase hands a database over to a server, whole. For a database without a server it is PlaceDatabase.
func (t *Topology) MoveDatabase(n int, server string) (*Topology, error) {
	c, err := t.serverOfRequest(n, server)
	switch {
	case err != nil:
		return nil, err
	case n > 0 && t.databaseOf[n] == ring.None:
		return t.PlaceDatabase(n, server)
	case t.content.database(n).Server == server && !t.Cancelling():
		return t, nil
	case c.State != Active || !c.present():
		return nil, refuse("cache server %s is not active at present, so it cannot take database %d", server, n)
	}
	if err := t.mayMove(n); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) { next.move(n, server) })
}

// SpreadDatabase0 spreads a whole database 0 over the ring.
func (t *Topology) SpreadDatabase0() (*Topology, error) {
	if t.databaseOf[0] == ring.None && !t.Cancelling() {
		return t, nil
	}
	if err := t.mayMove(0); err != nil {
		return nil, err
	}
	if !t.othersHold("") {
		return nil, refuse("no cache server with a weight is in use: there is no ring to spread database 0 over")
	}
	for _, c := range t.Caches {
		if c.holdsShare() && !c.present() {
			return nil, refuse("cache server %s is unreachable, and would get a share of database 0: bring it back, or "+
				"remove it with `ringside cache remove %[1]s`", c.Name)
		}
	}
	return t.next(func(next *Content) { next.move(0, "") })
}

// serverOfRequest checks a request to put a database on a server, and returns the server.
func (t *Topology) serverOfRequest(n int, server string) (*Cache, error) {
	if n < 0 || n >= Databases {
		return nil, refuse("there is no database %d: the numbers are 0 to %d", n, Databases-1)
	}
	if err := t.needsFormat2("a whole database"); err != nil {
		return nil, err
	}
	i := t.CacheIndex(server)
	if i < 0 {
		return nil, unknownCache(server)
	}
	return &t.Caches[i], nil
}

// mayMove says why a database cannot begin to move now; nil: it can. Only the servers that have its keys are needed.
func (t *Topology) mayMove(n int) error {
	if n == 0 {
		return t.MayCarry()
	}
	if c := &t.Caches[t.databaseOf[n]]; !c.present() {
		return t.awayWithDatabases(c.Name)
	}
	return cmp.Or(t.adoptedFirst(), t.settledFirst())
}

// awayWithDatabases names all whole databases of a server, because the cure gives up all of them.
func (t *Topology) awayWithDatabases(name string) error {
	numbers := each.Map(t.DatabasesOn(name), strconv.Itoa)
	noun, object := "database", "the database"
	if len(numbers) > 1 {
		noun, object = "databases", "them"
	}
	return refuse("cache server %s is unreachable and holds %s %s: bring it back, or give %s up with "+
		"`ringside cache remove %[1]s --lose-keys`", name, noun, strings.Join(numbers, ", "), object)
}

// move is assign as part of a planned change, which Cancel can take back.
func (c *Content) move(n int, server string) {
	c.UndoDatabases = append(c.UndoDatabases, Database{Number: n, Server: c.database(n).Server})
	c.assign(n, server)
}

// evacuate drains a server that has whole databases, and moves each of them to the server that serverFor chooses.
// leaving has the server removed afterwards.
func (t *Topology) evacuate(i int, offers map[string]Offer, leaving bool) (*Topology, error) {
	name := t.Caches[i].Name
	numbers := t.DatabasesOn(name)
	if !t.Caches[i].present() {
		return nil, t.awayWithDatabases(name)
	}
	if err := t.MayCarry(); err != nil {
		return nil, err
	}
	others := t.Content()
	others.Caches[i].State = Draining
	for _, n := range numbers {
		if others.serverFor(n, offers, offers[name].Version) == "" {
			return nil, refuse("cache server %s holds database %d, and no other active server has such a database: "+
				"add one, or raise the setting `databases` of one", name, n)
		}
	}
	return t.next(func(next *Content) {
		next.remember(&next.Caches[i])
		next.Caches[i].State, next.Caches[i].Leaving = Draining, leaving
		for _, n := range numbers {
			next.move(n, others.serverFor(n, offers, offers[name].Version))
		}
	})
}

// undoDatabases assigns the databases as they were before the planned change, where their former servers are still
// in use.
func (c *Content) undoDatabases() {
	for _, was := range c.UndoDatabases {
		if i := indexOf(c.Caches, was.Server); was.Server == "" || i >= 0 && c.Caches[i].RunID != "" {
			c.assign(was.Number, was.Server)
		}
	}
	c.UndoDatabases = nil
}

// databaseHolders returns, by number, the server that has the complete copy of each whole database, given which of
// t's hand-overs were cancelled. It is "" for a database without a server, and for a database 0 that is not on one.
func (t *Topology) databaseHolders(cancelled func(handover int) bool) (holders [Databases]string) {
	stayed := func(number uint64) bool { return number > 0 && cancelled(int(number)-1) }
	for _, d := range t.content.Databases {
		holders[d.Number] = d.Server
		if i := slices.IndexFunc(t.Handovers, handoverOf(d)); i >= 0 && cancelled(i) {
			holders[d.Number] = d.From
		} else if d.Number == 0 && t.handing.anyIs(stayed) {
			holders[0] = "" // it is not gathered yet
		}
	}
	return holders
}

// settleDatabases makes the assignment of each database that is not moving one that can be carried out, after a change
// of the servers. A database stays with its holder unless both ends of a move are there. Only if the holder has been
// removed is the database lost.
func (c *Content) settleDatabases(holders [Databases]string) {
	for i := range c.Databases {
		d := &c.Databases[i]
		if slices.ContainsFunc(c.Handovers, handoverOf(*d)) {
			continue
		}
		d.From, d.Since = "", 0
		holder := holders[d.Number]
		from, to := indexOf(c.Caches, holder), indexOf(c.Caches, d.Server)
		switch {
		case holder != "" && from < 0:
			c.noteLoss(Loss{From: holder, Since: c.Epoch, Epoch: c.Epoch})
			if d.Number > 0 || to < 0 && d.Server != "" {
				d.Server = c.heirOf(d.Number)
			}
		case d.Number == 0 && d.Server == "" && !slices.ContainsFunc(c.Caches, func(s Cache) bool { return s.holdsShare() }),
			d.Server != "" && to < 0,
			from >= 0 && c.Caches[from].RunID == "":
			if d.Server = holder; from >= 0 && c.Caches[from].GivenUp == "" {
				c.Caches[from].Leaving = false // it cannot be removed with the database
			}
		}
	}
}

// heirOf returns the server of a database whose keys were given up. Database 0 stays whole if it can, because its
// applications rely on that. Another database gets a server at its next use: the other end of a move may have a part
// of it.
func (c *Content) heirOf(n int) string {
	if n > 0 {
		return ""
	}
	if name := c.serverFor(0, nil, Version{}); name != "" {
		return name
	}
	if i := slices.IndexFunc(c.Caches, func(s Cache) bool { return s.Holds && s.GivenUp == "" }); i >= 0 {
		return c.Caches[i].Name
	}
	return ""
}

// databases begins a hand-over for each database that is not on its holder, and returns the entries. It is called
// after the vnodes have been noted, by which database 0 moves.
func (h *handingOver) databases(holders [Databases]string) []Database {
	var out []Database
	for _, d := range h.next.content.Databases {
		holder := holders[d.Number]
		at := h.next.CacheIndex(holder)
		if d.From == "" && holder != d.Server && at >= 0 && (d.Number > 0 || h.number[holder] != 0) {
			h.from(&h.next.Caches[at])
			d.From, d.Since = holder, h.next.Epoch
		}
		if d.Number > 0 || d.Server != "" || d.From != "" || d.Pool != nil {
			out = append(out, d)
		}
	}
	return out
}
