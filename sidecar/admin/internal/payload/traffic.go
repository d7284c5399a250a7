package payload

// Unknown stands for a figure that was not measured.
const Unknown = -1

// Counts are what a sidecar has counted since its start. A sum is too low while an event loop is late; a later one
// makes up for it.
type Counts struct {
	Requests, Errors uint64
	Hits, Misses     uint64 // of rows and results
	NearHits         uint64 // of rows, results and plain keys

	// Counted are the SQL statements of all kinds, and the rows read through the Redis port. FromCache are those of
	// them that the cache has answered. Plain keys are in neither, since no database stands behind them.
	Counted, FromCache uint64
}

// Sample is what one sidecar tells the others of its latest slot of history.
type Sample struct {
	Seconds  float64   `json:"seconds"` // the length of the slot; 0: none has ended yet
	Requests uint64    `json:"requests"`
	Errors   uint64    `json:"errors"`
	Hits     uint64    `json:"hits"`
	Misses   uint64    `json:"misses"`
	NearHits uint64    `json:"near_hits"` // an older build sends none
	Latency  Histogram `json:"latency"`
	Clients  int       `json:"clients"`  // at the end of the slot
	Sessions int       `json:"sessions"` // open on the shards, likewise

	Counted   uint64 `json:"counted"` // see Counts; an older build sends neither
	FromCache uint64 `json:"from_cache"`

	// CacheErrors has the errors per second of each cache server that has caused any. An older build sends none.
	CacheErrors map[string]float64 `json:"cache_errors,omitempty"`
}

// Figures is the answer of /figures: the traffic of the whole cluster in the last few seconds.
type Figures struct {
	Cluster  Traffic          `json:"cluster"`  // of the sidecars that answered, together
	Sidecars []SidecarTraffic `json:"sidecars"` // those that answered, by name
	Silent   []string         `json:"silent"`   // live sidecars that did not answer
	Caches   []CacheTraffic   `json:"caches"`   // in the order of the topology
}

// Asked is the number of sidecars that were asked.
func (f Figures) Asked() int { return len(f.Sidecars) + len(f.Silent) }

// SidecarTraffic is one sidecar in the answer of /figures.
type SidecarTraffic struct {
	Name string `json:"name"`
	Traffic
}

// Traffic is the load of one sidecar or of several. A ratio or a latency is -1 if there was nothing to measure.
type Traffic struct {
	Requests float64 `json:"requests_per_second"`
	Errors   float64 `json:"errors_per_second"`
	HitRatio float64 `json:"hit_ratio"` // of the lookups of rows and results, 0 to 1
	P50MS    float64 `json:"p50_ms"`
	P99MS    float64 `json:"p99_ms"`
	Clients  int     `json:"clients"`
	Sessions int     `json:"sessions"` // open on the shards
	NearHits float64 `json:"near_hits_per_second"`

	Counted    float64 `json:"counted_per_second"` // see Counts
	CacheShare float64 `json:"cache_share"`        // of those, 0 to 1
}
