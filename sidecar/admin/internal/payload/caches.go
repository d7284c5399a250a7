package payload

// CacheUsage is the memory, the keys and the load of a cache server, as this sidecar's probes last read them. Only Name
// and Load are set if the server does not answer.
type CacheUsage struct {
	Name      string `json:"name"`
	UsedBytes int64  `json:"used_bytes"`
	MaxBytes  int64  `json:"max_bytes"` // maxmemory; 0: no limit
	Policy    string `json:"policy"`    // maxmemory-policy
	Keys      int64  `json:"keys"`      // in all databases, ringside's own included
	Evicted   int64  `json:"evicted"`   // keys, since the process started
	// EvictedLately is how many keys it has evicted in about the last minute.
	EvictedLately int64 `json:"evicted_lately"`

	Load CacheLoad `json:"load"` // its errors are those of this sidecar alone
}

// CacheLoad is the load of a cache server in the last few seconds. A figure is Unknown if it was not measured.
type CacheLoad struct {
	// Requests, Hits and Misses are the server's own counts, for all its clients, without the sidecars' probes.
	Requests float64 `json:"requests_per_second"`
	Hits     float64 `json:"hits_per_second"`
	Misses   float64 `json:"misses_per_second"`
	// Errors counts the requests of Redis clients that the server refused, or did not answer.
	Errors    float64 `json:"errors_per_second"`
	LatencyMS float64 `json:"latency_ms"` // the median time of this sidecar's probes
}

// CacheTraffic is one cache server in the answer of /figures. Its errors are those of all sidecars that answered.
type CacheTraffic struct {
	Name string `json:"name"`
	CacheLoad
	HitRatio float64 `json:"hit_ratio"` // 0 to 1; Unknown: nothing was looked up
}

// HandoverProgress is how far plain keys have been carried over from one cache server.
type HandoverProgress struct {
	From  string `json:"from"`
	Since uint64 `json:"since"` // epoch in which it lost them
	Step  string `json:"step"`  // open, held, handed or cancelled; empty: not known here
	Done  bool   `json:"done"`  // nothing is left to carry
	// Keys that were looked at there, carried to their new owners, swept (always 0), or lost because their new owner
	// went down.
	Seen    int64  `json:"keys_seen"`
	Carried int64  `json:"keys_carried"`
	Swept   int64  `json:"keys_swept"`
	Dropped int64  `json:"keys_dropped"`
	Fault   string `json:"fault"` // why it does not go on; empty: it does
	// Stopped: the fault stays until an operator mends it or cancels the change. The source serves the keys meanwhile.
	Stopped bool  `json:"stopped,omitempty"`
	Strays  int64 `json:"keys_stray,omitempty"` // that the server holds and does not own

	// Total estimates what Carried will be in the end, and ETA the seconds until then. Either may be Unknown.
	Total int64   `json:"keys_total"`
	ETA   float64 `json:"eta_seconds"`
}

// Activity is Step in the words of an operator.
func (h HandoverProgress) Activity() string {
	switch h.Step {
	case "open":
		return "copying"
	case "held":
		return "paused"
	case "handed":
		return "moved"
	}
	return h.Step
}
