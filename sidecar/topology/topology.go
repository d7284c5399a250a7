package topology

import (
	"fmt"
	"slices"
	"sort"
	"sync"

	"ringside/ring"
)

// State is where a server or shard stands in its life.
type State string

// The states. Only active cache servers with a weight own vnodes.
const (
	Joining  State = "joining"
	Active   State = "active"
	Draining State = "draining"
	Down     State = "down"
)

// Cache is one cache server. Its name places it on the ring; its address is only where to find it (promise P2).
type Cache struct {
	Name   string `json:"name"`
	Addr   string `json:"addr"`
	Weight uint32 `json:"weight"`
	State  State  `json:"state"`
	// RunID is the run_id of the incarnation whose entries count. Empty: none was met yet, and the server holds no rows.
	RunID string `json:"run_id,omitempty"`
	// Gen is the epoch in which that incarnation was adopted.
	Gen uint64 `json:"gen,omitempty"`

	// The rest is of format 2.

	// ReplID is the master_replid under which Gen began. A resync replaces the data and this id, but not the run_id.
	ReplID string `json:"repl_id,omitempty"`
	// Taken is the epoch in which the process was taken in, if Gen was raised since without a look at it; else 0.
	Taken     uint64     `json:"taken,omitempty"`
	PlainKeys Mode       `json:"plain_keys,omitempty"` // empty: Auto
	Kept      KeepReason `json:"kept,omitempty"`
	// Holds: the server is Down, and plain keys are still placed on it.
	Holds bool `json:"holds,omitempty"`
	// GivenUp is the run_id that the server had when its plain keys were given up; empty: they were not.
	GivenUp string `json:"given_up,omitempty"`
	// Leaving: it is removed when the change that is being carried out ends.
	Leaving bool   `json:"leaving,omitempty"`
	Strays  Strays `json:"strays,omitzero"` // as last counted

	Sentinel SentinelRecord `json:"sentinel,omitzero"` // of format 3
}

// Shard is one shard. DSN never carries a password: each sidecar adds what its own configuration says for that name.
type Shard struct {
	Name           string `json:"name"`
	DSN            string `json:"dsn"`
	Weight         uint32 `json:"weight"`
	State          State  `json:"state"`
	MaxConnections int    `json:"max_connections"`
	// DirectDSN names the server itself where DSN names a pooler. It is of format 2, and carries no password either.
	DirectDSN string `json:"direct_dsn,omitempty"`
}

// Override places one shard key on a shard of its own choice.
type Override struct {
	ShardKey string `json:"shard_key"`
	Shard    string `json:"shard"`
}

// Topology is one state of the cluster. It is immutable once New has returned it: fields are read, never written.
type Topology struct {
	Epoch     uint64
	Params    ring.Params
	Caches    []Cache    // sorted by name
	Shards    []Shard    // sorted by name
	Overrides []Override // sorted by shard key
	Handovers []Handover
	// KeyspaceEvents is the value of notify-keyspace-events for all cache servers; nil: each keeps its own.
	KeyspaceEvents *string

	content     Content
	body        []byte // canonical JSON
	digest      Digest
	encoded     func() []byte
	cacheOf     []uint16 // vnode -> index into Caches
	plainOf     []uint16 // likewise, for plain keys
	shardOf     []uint16 // vnode -> index into Shards
	databaseOf  [Databases]uint16
	appointed   vnodeNumbers
	flush       vnodeNumbers
	former      *former      // nil: nothing is being handed over
	handing     vnodeNumbers // number of the vnode's hand-over, from 1; 0: none
	overrides   map[string]uint16
	home        uint16 // index into Shards, or ring.None
	homeOwnsAll bool
	tables      map[string]*Table // by each name that a keyspace may give
	exceptional map[string]*Table // those of tables that have a flush generation, which all home tables have
	results     resultIndex
	placement   *ring.Placement
	plain       *ring.Placement
}

// New works out everything that follows from content and checks it. The error names the fault.
func New(content Content) (*Topology, error) { return newBeside(content) }

// newBeside is New beside topologies, some of which may be nil, whose placements and tables by vnode it shares. Those
// take most of New's time and memory, and most changes leave them as they were, or have them as the former ones.
func newBeside(content Content, known ...*Topology) (*Topology, error) {
	c := content.clone()
	sort.Slice(c.Caches, func(i, j int) bool { return c.Caches[i].Name < c.Caches[j].Name })
	sort.Slice(c.Overrides, func(i, j int) bool { return c.Overrides[i].ShardKey < c.Overrides[j].ShardKey })
	if err := c.check(); err != nil {
		return nil, err
	}
	if err := c.compilePool(); err != nil {
		return nil, err
	}
	placement, err := placeCaches(c.Caches, c.Params, known)
	if err != nil {
		return nil, fmt.Errorf("placing the cache servers: %w", err)
	}
	t := &Topology{
		Epoch: c.Epoch, Params: c.Params, Caches: c.Caches, Shards: c.Shards, Overrides: c.Overrides, Handovers: c.Handovers,
		content: c, cacheOf: placement.Table(), placement: placement,
		appointed: decodeNumbers(c.Appointed, known), flush: decodeNumbers(c.Flush, known),
	}
	t.shardOf, t.content.ShardMap = shardTable(c.ShardMap, known)
	t.content.Appointed, t.content.Flush = t.appointed.stored, t.flush.stored // the shared ones
	t.KeyspaceEvents = c.KeyspaceEvents
	t.indexDatabases()
	if t.plain = placement; anyHolds(c.Caches) {
		if t.plain, err = placeCaches(asPlainOwners(c.Caches), c.Params, known); err != nil {
			return nil, fmt.Errorf("placing the cache servers: %w", err)
		}
	}
	if t.plainOf = t.plain.Table(); t.databaseOf[0] != ring.None {
		t.plainOf = allOn(t.databaseOf[0])
	}
	if c.Former != nil {
		if t.former, err = newFormer(c.Former, c.Caches, c.Params, known); err != nil {
			return nil, err
		}
	}
	if len(c.Handovers) > 0 {
		t.handing = decodeNumbers(c.Handing, known)
		t.content.Handing = t.handing.stored
	}
	if len(c.Overrides) > 0 {
		t.overrides = make(map[string]uint16, len(c.Overrides))
		for _, o := range c.Overrides {
			t.overrides[o.ShardKey] = uint16(t.ShardIndex(o.Shard))
		}
	}
	t.indexTables()
	t.results = c.indexResults()
	t.body, t.digest = c.encode()
	t.encoded = sync.OnceValue(t.compress)
	return t, nil
}

// Digest identifies the content, whoever computes it.
func (t *Topology) Digest() Digest { return t.digest }

// Content returns a copy of what the topology was made from, to make the next one of.
func (t *Topology) Content() Content { return t.content.clone() }

// CacheOf returns the index in Caches of the server that owns a cache vnode, or ring.None.
func (t *Topology) CacheOf(vnode uint16) uint16 { return t.cacheOf[vnode] }

// ShardOf returns the index in Shards of the shard that a shard key lives on, or ring.None. vnode is the key's shard vnode.
func (t *Topology) ShardOf(shardKey []byte, vnode uint16) uint16 {
	if t.overrides != nil {
		if i, ok := t.overrides[string(shardKey)]; ok {
			return i
		}
	}
	return t.shardOf[vnode]
}

// Apart reports whether an override places a shard key, instead of its vnode.
func (t *Topology) Apart(shardKey []byte) bool {
	_, apart := t.overrides[string(shardKey)]
	return apart
}

// Generation is the g of the entry names of a cache vnode; 0 when the vnode has no owner whose entries count.
func (t *Topology) Generation(vnode uint16) uint64 {
	i := t.cacheOf[vnode]
	if i == ring.None || t.Caches[i].RunID == "" {
		return 0
	}
	return max(t.appointed.at(vnode), t.Caches[i].Gen)
}

// Flush is the f of the entry names of a shard vnode.
func (t *Topology) Flush(vnode uint16) uint64 { return t.flush.at(vnode) }

// CacheTable and ShardTable map vnodes to indexes into Caches and Shards. They are shared: read only.
func (t *Topology) CacheTable() []uint16 { return t.cacheOf }

// ShardTable maps vnodes to indexes into Shards, overrides aside. It is shared: read only.
func (t *Topology) ShardTable() []uint16 { return t.shardOf }

// CacheIndex returns the position of a cache server, or -1.
func (t *Topology) CacheIndex(name string) int { return indexOf(t.Caches, name) }

// ShardIndex returns the position of a shard, or -1.
func (t *Topology) ShardIndex(name string) int {
	for i := range t.Shards {
		if t.Shards[i].Name == name {
			return i
		}
	}
	return -1
}

// Owned lists the vnodes that the shard map gives to a shard.
func (t *Topology) Owned(name string) []uint16 {
	var out []uint16
	index := t.ShardIndex(name)
	for v, i := range t.shardOf {
		if int(i) == index {
			out = append(out, uint16(v))
		}
	}
	return out
}

// Holding returns the vnodes of which a shard has rows: those that it owns, and those of shard keys that an override gives it.
func (t *Topology) Holding(name string) []uint16 {
	out := t.Owned(name)
	hasher := ring.NewHasher()
	for _, o := range t.Overrides {
		if v := hasher.Vnode([]byte(o.ShardKey)); o.Shard == name && !slices.Contains(out, v) {
			out = append(out, v)
		}
	}
	return out
}

// Supersedes reports whether t is the one to keep where no catalog decides: the higher epoch, and of two
// equal epochs the higher digest, so that all sidecars keep the same one. Before the epoch counts the format,
// and an Undecided topology gives way to any other.
func (t *Topology) Supersedes(other *Topology) bool {
	if other == nil {
		return true
	}
	if t.Undecided() != other.Undecided() {
		return other.Undecided()
	}
	if t.Format() != other.Format() {
		return t.Format() > other.Format()
	}
	if t.Epoch != other.Epoch {
		return t.Epoch > other.Epoch
	}
	return t.digest.compare(other.digest) > 0
}
