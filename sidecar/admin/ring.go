package admin

import (
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"net/http"
	"sync"

	"ringside/ring"
	"ringside/sidecar/topology"
)

// ringAnswer is /ring as JSON. Its fields and their order are fixed: it is the same on every sidecar, byte for byte.
type ringAnswer struct {
	Ring
	// PlainShares is set where the plain keys are placed otherwise than the copies of rows, which Caches then counts.
	PlainShares []plainShare `json:"plain_shares,omitempty"`
	Owners      ownersAnswer `json:"owners"`
}

// plainShare is one cache server's part of the plain keys of database 0.
type plainShare struct {
	Name   string  `json:"name"`
	Vnodes int     `json:"vnodes"`
	Share  float64 `json:"share"` // 0 to 1
}

// Ring is the answer of /ring without the tables of vnode owners.
type Ring struct {
	Epoch     uint64              `json:"epoch"`
	Vnodes    int                 `json:"vnodes"`
	Caches    []RingCache         `json:"caches"`
	Shards    []RingShard         `json:"shards"`
	Overrides []topology.Override `json:"overrides"`
	Databases []Database          `json:"databases,omitempty"` // those that are whole or moving
}

// RingCache is one cache server in the answer of /ring.
type RingCache struct {
	Name   string         `json:"name"`
	Addr   string         `json:"addr"`
	Weight uint32         `json:"weight"`
	State  topology.State `json:"state"`
	Vnodes int            `json:"vnodes"`
	Share  float64        `json:"share"` // of the copies of rows or, without shards, of the plain keys; 0 to 1
	// PlainKeys is keep or disposable: what counts now. Mode is what was chosen, which may be auto. Format 1 has
	// neither.
	PlainKeys topology.Mode `json:"plain_keys,omitempty"`
	Mode      topology.Mode `json:"plain_keys_mode,omitempty"`
}

// RingShard is one shard in the answer of /ring.
type RingShard struct {
	Name   string         `json:"name"`
	Weight uint32         `json:"weight"`
	State  topology.State `json:"state"`
	Vnodes int            `json:"vnodes"`
	Share  float64        `json:"share"` // of the ring, 0 to 1; overrides aside
}

// ownersAnswer holds, for each fleet, base64 of 65,536 little-endian 16-bit indexes into its list; 65535: nobody.
type ownersAnswer struct {
	Cache string `json:"cache"`
	Shard string `json:"shard"`
}

// newRingAnswer follows from t alone.
func newRingAnswer(t *topology.Topology) ringAnswer {
	a := Ring{
		Epoch: t.Epoch, Vnodes: ring.Vnodes,
		Caches: make([]RingCache, len(t.Caches)), Shards: make([]RingShard, len(t.Shards)),
		Overrides: append([]topology.Override{}, t.Overrides...), Databases: WholeDatabases(t),
	}
	owned := sharesOf(t)
	counts := owned.Main()
	for i, c := range t.Caches {
		a.Caches[i] = RingCache{Name: c.Name, Addr: c.Addr, Weight: c.Weight, State: c.State, Vnodes: counts[i], Share: ring.Share(counts[i])}
		if t.Format() > topology.Format1 {
			a.Caches[i].PlainKeys, _ = t.ModeOf(&c)
			a.Caches[i].Mode = cmp.Or(c.PlainKeys, topology.Auto)
		}
	}
	counts = ring.Counts(t.ShardTable(), len(t.Shards))
	for i, s := range t.Shards {
		a.Shards[i] = RingShard{s.Name, s.Weight, s.State, counts[i], ring.Share(counts[i])}
	}
	answer := ringAnswer{Ring: a, Owners: ownersAnswer{encodeOwners(owned.Owners), encodeOwners(t.ShardTable())}}
	if owned.Differ() {
		for i, vnodes := range owned.Plain {
			answer.PlainShares = append(answer.PlainShares, plainShare{t.Caches[i].Name, vnodes, ring.Share(vnodes)})
		}
	}
	return answer
}

func encodeOwners(table []uint16) string {
	raw := make([]byte, 0, 2*ring.Vnodes)
	for _, owner := range table {
		raw = binary.LittleEndian.AppendUint16(raw, owner)
	}
	return base64.StdEncoding.EncodeToString(raw)
}

// ringCache keeps what was made of the last topology: some hundred kilobytes that everybody who looks would make anew.
type ringCache struct {
	// mu guards the following; held while they are made, so that they are made once.
	mu       sync.Mutex
	of       *topology.Topology
	ring     *document
	topology *document
}

// documents returns /ring as JSON and /topology.
func (c *ringCache) documents(t *topology.Topology) (ring, topology *document) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of != t {
		c.ring = newDocument(typeJSON, encodeJSON(newRingAnswer(t)), gzip.DefaultCompression)
		c.topology = newDocument(typeJSON, t.JSON(), gzip.DefaultCompression)
		c.of = t
	}
	return c.ring, c.topology
}

// serveRing answers with the page to who asks for HTML, as browsers do, and with JSON to everybody else.
func (s *Server) serveRing(w http.ResponseWriter, r *http.Request) {
	accept := r.Header.Get("Accept")
	html := preference(accept, "text/html") > preference(accept, typeJSON)
	switch format := r.URL.Query().Get("format"); format {
	case "":
	case "json", "html":
		html = format == "html"
	default:
		writeError(w, r, http.StatusBadRequest, "format is %q: it must be json or html", format)
		return
	}
	if html {
		s.servePage(w, r)
		return
	}
	if t := s.current(w, r); t != nil {
		answer, _ := s.rings.documents(t)
		answer.write(w, r)
	}
}

func (s *Server) serveTopology(w http.ResponseWriter, r *http.Request) {
	if t := s.current(w, r); t != nil {
		_, answer := s.rings.documents(t)
		answer.write(w, r)
	}
}
