package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"ringside/sidecar/admin/internal/payload"
)

const (
	figuresPath   = "/figures"
	figuresFresh  = time.Second // for so long all requests share one query of the cluster
	figuresWithin = time.Second // a sidecar that takes longer is silent
)

// Histogram counts requests by the time that they took.
type Histogram = payload.Histogram

// Sample is what one sidecar tells the others of its latest slot of history.
type Sample = payload.Sample

// Sample returns the latest slot of this sidecar's history. It does not block.
func (s *Server) Sample() Sample {
	s.recorder.mu.Lock()
	sample := s.recorder.past.latest
	s.recorder.mu.Unlock()
	for _, u := range s.cacheUsage() {
		if u.Load.Errors <= 0 {
			continue
		}
		if sample.CacheErrors == nil {
			sample.CacheErrors = map[string]float64{}
		}
		sample.CacheErrors[u.Name] = u.Load.Errors
	}
	return sample
}

func (s *Server) cacheUsage() []CacheUsage {
	if s.deps.CacheUsage == nil {
		return nil
	}
	return s.deps.CacheUsage()
}

// Figures is the answer of /figures: the traffic of the whole cluster in the last few seconds.
type Figures = payload.Figures

// SidecarTraffic is one sidecar in the answer of /figures.
type SidecarTraffic = payload.SidecarTraffic

// Traffic is the load of one sidecar or of several. A ratio or a latency is -1 if there was nothing to measure.
type Traffic = payload.Traffic

// trafficOf adds samples up. Quantiles cannot be added, so they come from the sum of the histograms.
func trafficOf(samples ...Sample) Traffic {
	t := Traffic{CacheShare: unknown}
	var hits, misses, fromCache float64
	var latency Histogram
	for _, s := range samples {
		t.Clients += s.Clients
		t.Sessions += s.Sessions
		if s.Seconds <= 0 {
			continue
		}
		t.Requests += float64(s.Requests) / s.Seconds
		t.Errors += float64(s.Errors) / s.Seconds
		t.NearHits += float64(s.NearHits) / s.Seconds
		hits += float64(s.Hits) / s.Seconds
		misses += float64(s.Misses) / s.Seconds
		t.Counted += float64(s.Counted) / s.Seconds
		fromCache += float64(s.FromCache) / s.Seconds
		latency = latency.Plus(s.Latency)
	}
	t.HitRatio = hitRatio(hits, misses)
	if t.Counted > 0 {
		t.CacheShare = min(fromCache/t.Counted, 1) // a late event loop can put the two counts into different slots
	}
	t.P50MS, t.P99MS = latency.Quantile(0.5), latency.Quantile(0.99)
	return t
}

func newFigures(answers map[string]Sample, silent []string) Figures {
	f := Figures{Sidecars: []SidecarTraffic{}, Silent: append([]string{}, silent...)}
	slices.Sort(f.Silent)
	var all []Sample
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		all = append(all, answers[name])
		f.Sidecars = append(f.Sidecars, SidecarTraffic{Name: name, Traffic: trafficOf(answers[name])})
	}
	f.Cluster = trafficOf(all...)
	return f
}

// cacheTraffic returns the load of each cache server, with the errors of all sidecars that answered.
func cacheTraffic(usage []CacheUsage, answers map[string]Sample) []payload.CacheTraffic {
	all := make([]payload.CacheTraffic, len(usage))
	for i, u := range usage {
		all[i] = payload.CacheTraffic{Name: u.Name, CacheLoad: u.Load, HitRatio: hitRatio(u.Load.Hits, u.Load.Misses)}
		all[i].Errors = 0
		for _, sample := range answers {
			all[i].Errors += sample.CacheErrors[u.Name]
		}
	}
	return all
}

// hitRatio is unknown if there was no lookup.
func hitRatio(hits, misses float64) float64 {
	if hits+misses <= 0 {
		return unknown
	}
	return hits / (hits + misses)
}

// askFigures queries the cluster.
func (s *Server) askFigures(ctx context.Context) (Figures, error) {
	answers, silent := s.askSamples(ctx)
	f := newFigures(answers, silent)
	f.Caches = cacheTraffic(s.cacheUsage(), answers)
	return f, nil
}

func (s *Server) askSamples(ctx context.Context) (answers map[string]Sample, silent []string) {
	if s.deps.Samples == nil {
		return map[string]Sample{s.deps.Name: s.Sample()}, nil
	}
	return s.deps.Samples(ctx)
}

// serveFigures is /figures.
func (s *Server) serveFigures(w http.ResponseWriter, r *http.Request) {
	if s.current(w, r) == nil {
		return
	}
	figures, recent, err := s.figures.get(r.Context())
	if !recent {
		writeError(w, r, http.StatusServiceUnavailable, "no figures: %v", cmp.Or(err, r.Context().Err()))
		return
	}
	writeJSON(w, r, figures)
}
