package topology

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"ringside/ring"
)

// Content is what a topology is made from: all of it, and nothing that follows from the rest.
// Its canonical JSON is what travels and what the digest is taken of.
type Content struct {
	Epoch uint64 `json:"epoch"`
	// See Identity. Identify relies on these fields being the first. Format 1 leaves out all that format 2 has added.
	Format   int    `json:"format,omitempty"`
	ID       string `json:"id,omitempty"`
	Upgraded uint64 `json:"upgraded,omitempty"`

	Params    ring.Params `json:"params"`
	Caches    []Cache     `json:"caches"`
	Shards    []Shard     `json:"shards"`
	Overrides []Override  `json:"overrides"`
	ShardMap  PerVnode    `json:"shard_map"` // indexes into Shards
	Appointed PerVnode    `json:"appointed"` // epoch in which the vnode's cache owner was appointed
	Flush     PerVnode    `json:"flush"`     // flush generation of the shard vnode

	// While a change of the cache servers is being carried out:
	Former    *Former    `json:"former,omitempty"`    // what it replaces; nil: nothing is being handed over
	Handovers []Handover `json:"handovers,omitempty"` // who may still hold plain keys of others
	Handing   PerVnode   `json:"handing,omitzero"`    // by vnode: number of its hand-over, from 1; 0: none
	Undo      []Undo     `json:"undo,omitempty"`      // what Cancel goes back to
	Cancel    bool       `json:"cancel,omitempty"`    // the change is to be taken back

	Unadopted bool   `json:"unadopted,omitempty"` // see Topology.Unadopted
	RingLost  bool   `json:"ring_lost,omitempty"` // see Topology.RingLost
	Losses    []Loss `json:"losses,omitempty"`    // see Topology.Losses

	Home    string          `json:"home,omitempty"`    // see Topology.Home
	Tables  []Table         `json:"tables,omitempty"`  // sorted by name
	Flushes []KeyspaceFlush `json:"flushes,omitempty"` // see FlushKeyspaces

	Databases      []Database `json:"databases,omitempty"`       // the whole ones, sorted by number
	UndoDatabases  []Database `json:"undo_databases,omitempty"`  // what Cancel goes back to
	KeyspaceEvents *string    `json:"keyspace_events,omitempty"` // see Topology.KeyspaceEvents

	Near []Near `json:"near,omitempty"` // see Topology.Near

	Results Results `json:"results,omitzero"` // of format 3

	PerShard []string `json:"per_shard,omitempty"` // of format 3; see Topology.PerShard
}

// PerVnode is one number for each vnode: the distinct numbers, and which of them each vnode has. The zero value is 0 everywhere.
type PerVnode struct {
	Values []uint64 `json:"values"`
	// Index is base64 of 65,536 little-endian 16-bit indexes into Values; empty when there is at most one value.
	Index string `json:"index,omitempty"`
}

// Same is one number for all vnodes.
func Same(n uint64) PerVnode { return PerVnode{Values: []uint64{n}} }

// Each makes a PerVnode of ring.Vnodes numbers.
func Each[T uint16 | uint64](numbers []T) PerVnode {
	var p PerVnode
	at := map[T]uint16{}
	for _, n := range numbers {
		if _, ok := at[n]; !ok {
			at[n] = 0
			p.Values = append(p.Values, uint64(n))
		}
	}
	slices.Sort(p.Values)
	if len(p.Values) < 2 {
		return p
	}
	for i, n := range p.Values {
		at[T(n)] = uint16(i)
	}
	raw := make([]byte, 0, 2*ring.Vnodes)
	for _, n := range numbers {
		raw = binary.LittleEndian.AppendUint16(raw, at[n])
	}
	p.Index = base64.StdEncoding.EncodeToString(raw)
	return p
}

func (p PerVnode) check(what string) error {
	if p.Index == "" {
		if len(p.Values) > 1 {
			return fmt.Errorf("%s: %d values and no index", what, len(p.Values))
		}
		return nil
	}
	raw, err := base64.StdEncoding.DecodeString(p.Index)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if len(raw) != 2*ring.Vnodes {
		return fmt.Errorf("%s: %d bytes of index, %d needed", what, len(raw), 2*ring.Vnodes)
	}
	for i := 0; i < len(raw); i += 2 {
		if int(binary.LittleEndian.Uint16(raw[i:])) >= len(p.Values) {
			return fmt.Errorf("%s: vnode %d has no value", what, i/2)
		}
	}
	return nil
}

func (p PerVnode) equal(other PerVnode) bool {
	return p.Index == other.Index && slices.Equal(p.Values, other.Values)
}

func (c Content) clone() Content {
	c.Caches = append([]Cache{}, c.Caches...)
	c.Shards = append([]Shard{}, c.Shards...)
	c.Overrides = append([]Override{}, c.Overrides...)
	c.Handovers = slices.Clone(c.Handovers)
	c.Undo = slices.Clone(c.Undo)
	c.Losses = slices.Clone(c.Losses)
	c.Tables = slices.Clone(c.Tables)
	c.Flushes = slices.Clone(c.Flushes)
	c.Databases = slices.Clone(c.Databases)
	c.UndoDatabases = slices.Clone(c.UndoDatabases)
	c.Near = slices.Clone(c.Near)
	c.Results.Tables, c.PerShard = slices.Clone(c.Results.Tables), slices.Clone(c.PerShard)
	return c
}

func (c Content) check() error {
	if c.Epoch == 0 {
		return errors.New("topology without an epoch")
	}
	if c.Format > NewestFormat {
		return fmt.Errorf("the cluster has format %d, and this build knows formats up to %d: run a newer one", c.Format, NewestFormat)
	}
	if err := c.Params.Validate(); err != nil {
		return err
	}
	addrs := map[string]string{}
	for _, s := range c.Caches {
		switch s.State {
		case Joining, Active, Draining, Down:
		default:
			return fmt.Errorf("cache server %s is in unknown state %q", s.Name, s.State)
		}
		if s.PlainKeys != "" && !s.PlainKeys.Valid() {
			return fmt.Errorf("cache server %s has the unknown mode %q for plain keys", s.Name, s.PlainKeys)
		}
		if c.Format < Format3 && s.Sentinel != (SentinelRecord{}) {
			return fmt.Errorf("the Sentinels of cache server %s need format %d", s.Name, Format3)
		}
		if other, taken := addrs[s.Addr]; taken {
			return fmt.Errorf("cache servers %s and %s have the same address %s", other, s.Name, s.Addr)
		}
		addrs[s.Addr] = s.Name
	}
	names := map[string]bool{}
	for i, s := range c.Shards {
		if s.Name == "" || names[s.Name] {
			return fmt.Errorf("shard name %q is empty or used twice", s.Name)
		}
		if i > 0 && c.Shards[i-1].Name > s.Name {
			return fmt.Errorf("shards are not sorted by name: %s", s.Name)
		}
		names[s.Name] = true
	}
	for _, o := range c.Overrides {
		if !names[o.Shard] {
			return fmt.Errorf("override of %q names unknown shard %q", o.ShardKey, o.Shard)
		}
	}
	if err := c.checkTables(names); err != nil {
		return err
	}
	for what, p := range map[string]PerVnode{"shard_map": c.ShardMap, "appointed": c.Appointed, "flush": c.Flush, "handing": c.Handing} {
		if err := p.check(what); err != nil {
			return err
		}
	}
	for _, n := range c.ShardMap.Values {
		if n != uint64(ring.None) && n >= uint64(len(c.Shards)) {
			return fmt.Errorf("shard_map names shard %d of %d", n, len(c.Shards))
		}
	}
	if c.Former != nil {
		if err := c.Former.Appointed.check("former appointed"); err != nil {
			return err
		}
		if c.Former.Epoch >= c.Epoch {
			return fmt.Errorf("former placement is of epoch %d, the topology of %d", c.Former.Epoch, c.Epoch)
		}
	}
	for _, n := range c.Handing.Values {
		if n > uint64(len(c.Handovers)) {
			return fmt.Errorf("handing names hand-over %d of %d", n, len(c.Handovers))
		}
	}
	for _, h := range c.Handovers {
		if indexOf(c.Caches, h.From) < 0 {
			return fmt.Errorf("hand-over from unknown cache server %q", h.From)
		}
	}
	if err := c.checkNear(); err != nil {
		return err
	}
	if c.Format < Format3 && len(c.PerShard) > 0 {
		return fmt.Errorf("indexes that are unique per shard need format %d", Format3)
	}
	if err := c.checkResults(); err != nil {
		return err
	}
	return c.checkDatabases()
}

// Digest is the first 8 bytes of the SHA-256 of a topology's canonical JSON.
type Digest [8]byte

func (d Digest) String() string           { return hex.EncodeToString(d[:]) }
func (d Digest) compare(other Digest) int { return bytes.Compare(d[:], other[:]) }

// encoding is the JSON of a Content, whose first two fields it repeats so that Guard can follow them.
type encoding struct {
	Epoch  uint64 `json:"epoch"`
	Format int    `json:"format,omitempty"`
	// GuardPool is Guard for a topology with a pool of twemproxy; see poolFormat.
	GuardPool bool `json:"needs_a_build_that_knows_twemproxy,omitempty"`
	// Guard4 is Guard for format 4. It precedes Guard, so that each older build names it in its error.
	Guard4 bool `json:"needs_a_build_that_knows_format_4,omitempty"`
	// Guard is set from format 3 on, and shuts out the builds of format 2. Their Decode refuses it by its name. Their
	// Identify stops at it, before the id, so they take the shards for another cluster's and open no session there.
	Guard bool `json:"needs_a_build_that_knows_format_3,omitempty"`
	Content
}

// The names of the guards of encoding.
const (
	guardField     = "needs_a_build_that_knows_format_3"
	guard4Field    = "needs_a_build_that_knows_format_4"
	guardPoolField = "needs_a_build_that_knows_twemproxy"
)

func (c Content) encode() ([]byte, Digest) {
	e := encoding{Epoch: c.Epoch, Format: c.Format, Guard: c.Format >= Format3, Guard4: c.Format > Format3, Content: c}
	if c.pool() != nil {
		e.Format = poolFormat
		e.GuardPool = true
	}
	body, err := json.Marshal(e)
	if err != nil {
		panic("topology content cannot fail to encode: " + err.Error()) // only numbers and strings
	}
	sum := sha256.Sum256(body)
	return body, Digest(sum[:8])
}

// JSON is the canonical encoding, the one that the digest is taken of. It is shared: read only.
func (t *Topology) JSON() []byte { return t.body }

// Encode returns the form that is stored and sent: the canonical JSON, compressed. It is made once and shared: read only.
func (t *Topology) Encode() []byte { return t.encoded() }

// compress takes little time rather than little room: it is in the way of whoever is served while the ring changes.
func (t *Topology) compress() []byte {
	var out bytes.Buffer
	z, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // a level that there is
	_, _ = z.Write(t.body)                            // a bytes.Buffer does not fail
	_ = z.Close()
	return out.Bytes()
}

// maxBody bounds what Decode unpacks: far more than 65,534 servers need, far less than what harms.
const maxBody = 64 << 20

// Decode reads what Encode has written, on this sidecar or another. It is quicker beside known topologies, some of which may be nil, that place the cache
// servers as it does. The error says what is wrong with it.
func Decode(encoded []byte, known ...*Topology) (*Topology, error) {
	z, err := gzip.NewReader(bytes.NewReader(encoded))
	if err != nil {
		return nil, fmt.Errorf("topology: %w", err)
	}
	body, err := io.ReadAll(io.LimitReader(z, maxBody))
	if err != nil {
		return nil, fmt.Errorf("topology: %w", err)
	}
	var e encoding
	dec := json.NewDecoder(bytes.NewReader(body))
	// A field that this version does not know would be dropped and the digest would differ from the sender's for ever.
	dec.DisallowUnknownFields()
	if err := dec.Decode(&e); err != nil {
		return nil, fmt.Errorf("topology: %w", err)
	}
	c := e.Content
	c.Epoch, c.Format = e.Epoch, e.Format
	if e.GuardPool && e.Format == poolFormat {
		c.Format = NewestFormat
	}
	t, err := newBeside(c, known...)
	if err == nil && bytes.Equal(body, t.body) {
		kept := bytes.Clone(encoded) // not made anew
		t.encoded = func() []byte { return kept }
	}
	return t, err
}
