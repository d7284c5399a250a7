package admin

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin/internal/payload"
	"ringside/sidecar/topology"
)

// view is one moment of the cluster as the page shows it. All of it follows from one topology and from what was asked at the same time.
type view struct {
	Version   string
	Epoch     uint64
	Digest    string
	RingTag   string // ETag of /ring as JSON, so that the page sees when to fetch it anew
	NotReady  string // why; empty: ready
	Change    string // what is being carried out, and how far; empty: nothing
	Failing   string // which keys give errors; empty: none
	Vnodes    int
	Caches    []serverRow
	Shards    []serverRow
	Overrides []topology.Override
	Databases []Database // those that are whole or moving
	Cached    []cachedRow
	Members   []memberRow
	Dissent   int // members whose view of the ring is not this one
	Pools     []poolRow
	SQL       *SQLEndpoint  // nil: it is off
	Balancer  *balancerView // nil: there is none
	Figures   *Figures      // nil: the sidecars have not answered yet
	Keyspaces []*keyspace.Keyspace
	Lookup    *lookupRow // nil: no key was asked for
	Moving    *moving
	Proposal  proposalForm
	Hot       HotKeys

	Statements Statements
	// PlainApart says that plain keys have other shares than the copies of rows, so that the page shows both.
	PlainApart bool
}

// serverRow is one cache server or shard in its table, which is the legend of the ring too.
type serverRow struct {
	Name, Addr string
	Weight     uint32
	State      topology.State
	Vnodes     int
	Share      float64 // of the ring, 0 to 1
	Fair       float64 // what its weight asks for, 0 to 1
	// Bar and Tick are Share and Fair on the scale of the balance bars, of which the largest of the fleet takes fullBar.
	Bar, Tick float64
	// Holds says that the server is down and keeps its share. Whole says that it has all of database 0, whatever the
	// weights ask for. Neither is set where Share is that of the copies of rows.
	Holds, Whole bool
	PlainShare   float64 // of a cache server: its share of the plain keys, 0 to 1

	Marks        []mark
	Usage        *usageRow             // of a cache server; nil: not known
	Load         *payload.CacheTraffic // likewise
	Invalidation invalidationRow       // of a shard
}

// legend names one fleet's servers below the drawing of the ring.
type legend struct {
	Fleet   string
	Count   int
	Servers []serverRow // empty: they are too many, and the legend links to their table
}

// mostInLegend is how many servers the drawing has distinct colors for.
const mostInLegend = 6

func owners(fleet string, servers []serverRow) legend {
	if len(servers) > mostInLegend {
		return legend{Fleet: fleet, Count: len(servers)}
	}
	return legend{Fleet: fleet, Count: len(servers), Servers: servers}
}

// fullBar leaves room of 100 for the tick that stands at the bar's end.
const fullBar = 94.0

// Off says how far the share is from the fair one, for instance "+1.2%".
func (r serverRow) Off() string {
	switch {
	case r.Whole:
		return "all of database 0"
	case r.Fair > 0:
		off := fmt.Sprintf("%+.1f%%", 100*(r.Share/r.Fair-1))
		if off == "-0.0%" || off == "+0.0%" {
			return "0.0%"
		}
		return off
	case r.Share > 0:
		return "to be emptied"
	}
	return ""
}

// memberRow is one sidecar in its table.
type memberRow struct {
	Member
	Agrees  bool
	View    string // how its view of the ring relates to this sidecar's
	Link    string // its own page; empty when it cannot be known to be reachable
	Marks   []mark
	Traffic *Traffic // nil: it has sent none
}

// lookupRow is the answer to the key box.
type lookupRow struct {
	Key, Problem    string // Problem: why the key is refused; the rest is empty then
	Keyspace, Cache string
	CacheVnode      uint16
	Database        int
	Whole           bool // Cache has the key's whole database; the vnode says nothing
	Row             bool // the following are about rows only
	ShardKey, Shard string
	ShardVnode      uint16
	Override        bool // the shard was chosen for this shard key, not by its vnode
}

func newView(t *topology.Topology, members []Member, notReady error) *view {
	v := &view{Epoch: t.Epoch, Digest: t.Digest().String(), Vnodes: ring.Vnodes, Overrides: t.Overrides}
	if notReady != nil {
		v.NotReady = notReady.Error()
	}
	v.Databases, v.Cached = WholeDatabases(t), cachedRows(t)
	owned := sharesOf(t)
	v.PlainApart = owned.Differ()
	for i, c := range t.Caches {
		row := serverRow{
			Name: c.Name, Addr: c.Addr, Weight: c.Weight, State: c.State,
			Vnodes: owned.Main()[i], PlainShare: ring.Share(owned.Plain[i]),
		}
		if len(t.Shards) == 0 {
			row.Holds = c.Holds
			row.Whole = int(t.DatabaseOf(0)) == i
		}
		v.Caches = append(v.Caches, row)
	}
	counts := ring.Counts(t.ShardTable(), len(t.Shards))
	for i, s := range t.Shards {
		v.Shards = append(v.Shards, serverRow{Name: s.Name, Weight: s.Weight, State: s.State, Vnodes: counts[i]})
	}
	balance(v.Caches)
	balance(v.Shards)
	v.Members = memberRows(members, t)
	v.Dissent += each.Count(v.Members, func(m memberRow) bool { return !m.Agrees })
	return v
}

// balance works out shares and bars. Only servers that are active or hold their keys have a claim to a share, and none
// has while one has all.
func balance(rows []serverRow) {
	byWeight := !slices.ContainsFunc(rows, func(r serverRow) bool { return r.Whole })
	claims := func(r serverRow) bool { return byWeight && (r.State == topology.Active || r.Holds) }
	var total uint64
	for _, r := range rows {
		if claims(r) {
			total += uint64(r.Weight)
		}
	}
	largest := 0.0
	for i := range rows {
		r := &rows[i]
		r.Share = ring.Share(r.Vnodes)
		if claims(*r) && total > 0 {
			r.Fair = float64(r.Weight) / float64(total)
		}
		largest = max(largest, r.Share, r.Fair)
	}
	if largest == 0 {
		return
	}
	for i := range rows {
		rows[i].Bar, rows[i].Tick = fullBar*rows[i].Share/largest, fullBar*rows[i].Fair/largest
	}
}

func memberRows(members []Member, t *topology.Topology) []memberRow {
	self := ""
	for _, m := range members {
		if m.Self {
			self = m.Addr
		}
	}
	rows := make([]memberRow, len(members))
	for i, m := range members {
		rows[i] = memberRow{Member: m, Link: pageOf(m, self)}
		rows[i].Agrees, rows[i].View = compare(m, t)
	}
	slices.SortFunc(rows, func(a, b memberRow) int { return strings.Compare(a.Name, b.Name) })
	return rows
}

// ShortDigest is enough of the digest for people to compare.
func (r memberRow) ShortDigest() string { return r.Digest[:min(len(r.Digest), 8)] }

// compare says how a member's view of the ring relates to the one that is shown.
func compare(m Member, t *topology.Topology) (agrees bool, text string) {
	switch {
	case m.Epoch == t.Epoch && m.Digest == t.Digest().String():
		return true, "the same"
	case m.Epoch == 0:
		return false, "none yet"
	case m.Epoch < t.Epoch:
		return false, fmt.Sprintf("behind by %d", t.Epoch-m.Epoch)
	case m.Epoch > t.Epoch:
		return false, fmt.Sprintf("ahead by %d", m.Epoch-t.Epoch)
	}
	return false, "differs at the same epoch"
}

// pageOf is the address of a member's page, where a browser beside this sidecar can be expected to reach it: a loopback address means
// the member only on its own machine, which is this one if both gossip from the same address.
func pageOf(m Member, self string) string {
	admin, err := netip.ParseAddrPort(m.Admin)
	if err != nil || admin.Addr().IsUnspecified() {
		return ""
	}
	if admin.Addr().IsLoopback() {
		mine, _, err1 := net.SplitHostPort(self)
		its, _, err2 := net.SplitHostPort(m.Addr)
		if err1 != nil || err2 != nil || mine != its {
			return ""
		}
	}
	return "http://" + admin.String() + "/ring"
}

func lookUp(t *topology.Topology, keyspaces *keyspace.Set, query url.Values) *lookupRow {
	key := query.Get("key")
	db, err := readDatabase(query)
	if err != nil {
		return &lookupRow{Key: key, Problem: err.Error()}
	}
	l, err := t.LocateIn(keyspaces, db, []byte(key))
	if err != nil {
		return &lookupRow{Key: key, Problem: err.Error()}
	}
	row := &lookupRow{Key: l.Key, Keyspace: l.Keyspace, Cache: l.Cache, CacheVnode: l.CacheVnode}
	row.Database, row.Whole = db, l.Whole
	if l.Shard != nil {
		row.Row, row.ShardKey, row.Shard, row.ShardVnode = true, *l.ShardKey, *l.Shard, *l.ShardVnode
		row.Override = slices.ContainsFunc(t.Overrides, func(o topology.Override) bool { return o.ShardKey == row.ShardKey })
	}
	return row
}
