package topology

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"ringside/internal/enrolment"
)

// The formats of a cluster. A sidecar refuses a topology of a format that its build does not know, so a cluster keeps
// its format until Upgrade raises it.
const (
	Format1 = 1
	// Format2 adds the cluster's id, the modes of plain keys, and hand-overs that copy before they switch.
	Format2 = 2
	// Format3 adds cached results. Every sidecar of such a cluster ends the tokens of the tables that it changes.
	Format3 = 3
	// NewestFormat is 4, which copies tokens to every cache server, adds keyed columns, and seals results.
	NewestFormat = enrolment.KeyedFormat
)

// Identity says which cluster a topology belongs to.
type Identity struct {
	Epoch  uint64
	Format int
	// ID is empty in format 1, and while the cluster is Undecided.
	ID string
	// Upgraded is the epoch in which the cluster left format 1; 0: it never had that format.
	Upgraded uint64
}

// NewID returns a random id for a cluster.
func NewID() string {
	var raw [8]byte
	_, _ = rand.Read(raw[:]) // never fails
	return hex.EncodeToString(raw[:])
}

// Identity returns the identity of t's cluster.
func (t *Topology) Identity() Identity {
	return Identity{Epoch: t.Epoch, Format: t.Format(), ID: t.content.ID, Upgraded: t.content.Upgraded}
}

// Format returns the format of t's cluster.
func (t *Topology) Format() int { return max(t.content.Format, Format1) }

// ID returns the id of t's cluster; see Identity.
func (t *Topology) ID() string { return t.content.ID }

// Undecided reports whether t is the placeholder of a sidecar without a catalog that has met no cache server yet, and
// so cannot know its cluster's id. Every other topology replaces it, and nothing is committed from it.
func (t *Topology) Undecided() bool { return t.Format() >= Format2 && t.content.ID == "" }

// SameCluster reports whether two topologies can be of one cluster. Format 1 has no id, so there it is all that can
// be said.
func (a Identity) SameCluster(b Identity) bool {
	switch {
	case a.Format == Format1 && b.Format == Format1:
		return true
	case a.Format == Format1:
		return b.Upgraded > a.Epoch
	case b.Format == Format1:
		return a.Upgraded > b.Epoch
	}
	return a.ID == b.ID
}

// String names the cluster in a message.
func (a Identity) String() string {
	if a.ID == "" {
		return fmt.Sprintf("a cluster of format %d", a.Format)
	}
	return "cluster " + a.ID
}

// Identify reads the identity of an encoded topology, and no more of it: the canonical JSON begins with these fields.
func Identify(encoded []byte) (Identity, error) {
	z, err := gzip.NewReader(bytes.NewReader(encoded))
	if err != nil {
		return Identity{}, fmt.Errorf("topology: %w", err)
	}
	id := Identity{Format: Format1}
	dec := json.NewDecoder(z)
	_, err = dec.Token() // {
	for err == nil {
		var field json.Token
		if field, err = dec.Token(); err != nil {
			break
		}
		switch field {
		case "epoch":
			err = dec.Decode(&id.Epoch)
		case "format":
			err = dec.Decode(&id.Format)
		case guardPoolField:
			id.Format = NewestFormat
			err = dec.Decode(new(bool))
		case guardField, guard4Field:
			err = dec.Decode(new(bool))
		case "id":
			err = dec.Decode(&id.ID)
		case "upgraded":
			err = dec.Decode(&id.Upgraded)
		default:
			return id, nil
		}
	}
	return Identity{}, fmt.Errorf("topology: %w", err)
}

// SharesServer reports whether two topologies have the address of a cache server in common.
func (t *Topology) SharesServer(other *Topology) bool {
	return slices.ContainsFunc(t.Caches, func(a Cache) bool {
		return slices.ContainsFunc(other.Caches, func(b Cache) bool { return a.Addr == b.Addr })
	})
}

// Found is Bootstrap in the newest format. An empty id makes an Undecided topology. unadopted says that keys were
// found on servers that do not own them. The first of shards is the home shard.
func Found(id string, caches []Cache, shards []Shard, unadopted bool) (*Topology, error) {
	return FoundWith(id, caches, shards, nil, unadopted)
}

// FoundWith is Found with whole databases: of each, Number, Server, Listed and Wanted count, or else Pool.
func FoundWith(id string, caches []Cache, shards []Shard, databases []Database, unadopted bool) (*Topology, error) {
	return FoundAs(Identity{Format: NewestFormat, ID: id}, caches, shards, databases, unadopted)
}

// FoundAs is FoundWith for a cluster that has its ID and its Format already, which is 2 or later.
func FoundAs(cluster Identity, caches []Cache, shards []Shard, databases []Database, unadopted bool) (*Topology, error) {
	c := Content{Format: cluster.Format, ID: cluster.ID, Unadopted: unadopted}
	for _, d := range databases {
		if d.Pool != nil {
			c.takePool(d.Pool)
			continue
		}
		c.assign(d.Number, d.Server)
		entry := c.entry(d.Number)
		entry.Listed, entry.Wanted = d.Listed, d.Wanted
	}
	if len(shards) > 0 {
		c.Home = shards[0].Name
	}
	return bootstrap(c, caches, shards)
}

// Upgrade raises a cluster to the newest format and gives it an id. modes and met are by the name of a server: what
// the configuration says of its plain keys, and what the server says of itself.
func Upgrade(t *Topology, id string, modes map[string]Mode, met map[string]Process) (*Topology, error) {
	if t.Format() == NewestFormat {
		return t, nil
	}
	if t.Format() >= Format2 {
		return t.next((*Content).raiseFormat)
	}
	if err := t.settledFirst(); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) {
		next.raiseFormat()
		next.ID, next.Upgraded = id, next.Epoch
		for i := range next.Caches {
			c := &next.Caches[i]
			c.PlainKeys = modes[c.Name].stored()
			if p := met[c.Name]; c.RunID != "" && p.RunID == c.RunID {
				c.ReplID, c.Kept = p.ReplID, p.Kept
			}
			if c.Superseded(Format1) || c.State == Down {
				c.GivenUp = unknownRun
			}
		}
	})
}

// raiseFormat also flushes the results. The flush's phase Preparing outlasts the writers that end one copy of a token.
func (c *Content) raiseFormat() {
	c.Format = NewestFormat
	if len(c.Shards) > 0 {
		c.Results.Upgraded = c.Epoch
	}
}

// needsFormat2 refuses what a topology of format 1 cannot record.
func (t *Topology) needsFormat2(what string) error {
	if t.Format() >= Format2 {
		return nil
	}
	return refuse("%s needs cluster format 2, and this cluster has format 1: run `ringside cluster upgrade` first", what)
}
