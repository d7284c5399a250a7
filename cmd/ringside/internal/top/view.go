package top

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"ringside/sidecar/admin"
)

// view is what one refresh shows, and the object that --json prints. Rates are per second and durations are in
// milliseconds, both over the time since the previous view.
type view struct {
	At       time.Time    `json:"at"`
	Seconds  float64      `json:"seconds"` // length of the interval
	All      totals       `json:"all"`
	Sidecars []sidecarRow `json:"sidecars"`
	Caches   []cacheRow   `json:"caches"`
	Shards   []shardRow   `json:"shards"`
	Commands []namedRate  `json:"commands"` // the most frequent ones
	Errors   []namedRate  `json:"errors"`   // by the first word of the reply
	// The keys, hash tags and shard keys that were used most lately, according to the sidecars' samples.
	HotKeys      []hotKey `json:"hot_keys"`
	HotTags      []hotKey `json:"hot_tags,omitempty"`
	HotShardKeys []hotKey `json:"hot_shard_keys"`

	Databases []admin.Database `json:"databases,omitempty"` // those that are whole or moving
	SQL       *sqlTotals       `json:"sql,omitempty"`       // nil: no sidecar has the SQL endpoint
	// Statements are those of the whole cluster that have taken the most time since the sidecars started.
	Statements []admin.Statement `json:"statements,omitempty"`
}

// How many entries the lists of a view have at most.
const (
	maxCommands = 8
	maxHotKeys  = 5
)

// totals are the figures of one sidecar, or the sum over all that were scraped.
type totals struct {
	Requests float64  `json:"requests"`
	Errors   float64  `json:"errors"`
	HitRatio *float64 `json:"hit_ratio"` // of the lookups of rows and results; null: there was none
	P50      *float64 `json:"p50_ms"`    // null: no request was answered
	P99      *float64 `json:"p99_ms"`
	Clients  float64  `json:"clients"`
	Waiting  float64  `json:"waiting"` // requests that wait for cache servers
	RowOps   float64  `json:"row_operations"`
	NearHits float64  `json:"near_hits"`
	// CacheShare is the share of all SQL statements, and of the rows read through the Redis port, that the cache
	// answered; null: there was neither.
	CacheShare *float64 `json:"cache_share"`

	hits, misses       float64
	counted, fromCache float64 // what CacheShare is made of
	hasBeenNear        bool    // there has been a near hit since the start
	latency            buckets
}

type sidecarRow struct {
	Name  string  `json:"name"`
	Epoch float64 `json:"epoch"`
	totals
	Fault string `json:"fault"` // why the scrape failed; empty if it succeeded
}

type cacheRow struct {
	Name     string   `json:"name"`
	Up       bool     `json:"up"` // for every sidecar that was scraped
	Votes    float64  `json:"votes"`
	Probe    *float64 `json:"probe_p99_ms"`
	Degraded float64  `json:"degraded"` // reads that bypassed the server

	probes buckets
}

type shardRow struct {
	Name     string   `json:"name"`
	Up       bool     `json:"up"`
	Requests float64  `json:"requests"`
	Load     *float64 `json:"load_p99_ms"`
	Write    *float64 `json:"write_p99_ms"`
	InUse    float64  `json:"sessions_in_use"`
	Limit    float64  `json:"sessions_limit"`
	Waiting  float64  `json:"queue_waiting"`
	Oldest   float64  `json:"queue_oldest_ms"`
	Shed     float64  `json:"shed"`
	Outbox   float64  `json:"outbox_rows"`

	loads, writes buckets
}

type namedRate struct {
	Name string  `json:"name"`
	Rate float64 `json:"rate"`
}

// hotKey is a key or a hash tag with its cache server, or a shard key with its shard.
type hotKey struct {
	Key  string  `json:"key"`
	On   string  `json:"on"`
	Rate float64 `json:"rate"`
	// The verdict on a key of the first sidecar that has one.
	Near        admin.NearVerdict `json:"near,omitempty"`
	NearCommand string            `json:"near_command,omitempty"`
}

// placedKey identifies a hotKey across sidecars.
type placedKey struct{ key, on string }

// newView aggregates the samples of one refresh.
func newView(samples []sample) view {
	v := view{Sidecars: []sidecarRow{}, Caches: []cacheRow{}, Shards: []shardRow{}, All: totals{latency: buckets{}}}
	caches, shards := map[string]*cacheRow{}, map[string]*shardRow{}
	commands, errs := map[string]float64{}, map[string]float64{}
	keys, shardKeys := map[placedKey]float64{}, map[placedKey]float64{}
	tags := map[placedKey]float64{}
	for _, s := range samples {
		if s.err != nil {
			v.Sidecars = append(v.Sidecars, sidecarRow{Name: s.name, Fault: s.err.Error()})
			continue
		}
		m := s.metrics
		v.At, v.Seconds = m.now.at, m.seconds()
		row := sidecarRow{Name: s.name, Epoch: m.now.sum("topology_epoch"), totals: totalsOf(m)}
		row.derive()
		v.Sidecars = append(v.Sidecars, row)
		v.All.add(row.totals)
		addCaches(caches, m)
		addShards(shards, m)
		v.addSQL(m)
		sumInto(commands, m.rates("commands_total", "command"))
		sumInto(errs, m.rates("error_replies_total", "code"))
		for _, k := range s.hot.Keys {
			keys[placedKey{k.Key, k.Cache}] += k.Rate
		}
		for _, k := range s.hot.Tags {
			tags[placedKey{k.Key, k.Cache}] += k.Rate
		}
		for _, k := range s.hot.ShardKeys {
			shardKeys[placedKey{k.ShardKey, k.Shard}] += k.Rate
		}
	}
	v.All.derive()
	for _, name := range slices.Sorted(maps.Keys(caches)) {
		c := caches[name]
		c.Probe = quantileMS(c.probes, .99)
		v.Caches = append(v.Caches, *c)
	}
	for _, name := range slices.Sorted(maps.Keys(shards)) {
		s := shards[name]
		s.Load, s.Write = quantileMS(s.loads, .99), quantileMS(s.writes, .99)
		v.Shards = append(v.Shards, *s)
	}
	v.HotKeys, v.HotShardKeys = hottest(keys), hottest(shardKeys)
	v.HotTags = hottest(tags)
	for i := range v.HotKeys {
		v.HotKeys[i].addVerdict(samples)
	}
	v.Commands, v.Errors = highest(commands, maxCommands), highest(errs, len(errs))
	return v
}

func (k *hotKey) addVerdict(samples []sample) {
	for _, s := range samples {
		for _, h := range s.hot.Keys {
			if h.Key == k.Key && k.Near == "" {
				k.Near, k.NearCommand = h.Near, h.NearCommand
			}
		}
	}
}

func totalsOf(i interval) totals {
	all := func(labels) string { return "" }
	statements, latency := i.histograms("sql_statement_duration_seconds", all)[""], buckets{}
	sumInto(latency, statements)
	sumInto(latency, i.histograms("request_duration_seconds", all)[""])
	perSecond := func(b buckets) float64 { return b[math.Inf(1)] / max(i.seconds(), 1e-3) }
	byRoute := i.histograms("sql_statement_duration_seconds", func(l labels) string { return l["route"] })
	// The counters of rows include the SQL port's lookups, which already count as statements.
	redisHits := max(i.rate("row_hits_total")-i.rate("sql_row_hits_total"), 0)
	redisMisses := max(i.rate("row_misses_total")-i.rate("sql_row_misses_total"), 0)
	return totals{
		Requests:    i.rate("commands_total") + perSecond(statements),
		Errors:      i.rate("error_replies_total") + i.rate("upstream_error_replies_total") + i.rate("sql_statement_errors_total"),
		Clients:     i.now.sum("clients") + i.now.sum("sql_clients"),
		Waiting:     i.now.sum("upstream_waiting_requests"),
		RowOps:      i.now.sum("row_operations"),
		NearHits:    i.rate("near_hits_total") + i.rate("sql_result_near_hits_total"),
		hasBeenNear: i.now.sum("near_hits_total")+i.now.sum("sql_result_near_hits_total") > 0,
		hits:        i.rate("row_hits_total") + i.rate("sql_result_hits_total"),
		misses:      i.rate("row_misses_total") + i.rate("sql_result_misses_total"),
		counted:     perSecond(statements) + redisHits + redisMisses,
		fromCache:   perSecond(byRoute["cache"]) + redisHits,
		latency:     latency,
	}
}

func (t *totals) add(o totals) {
	t.Requests, t.Errors = t.Requests+o.Requests, t.Errors+o.Errors
	t.Clients, t.Waiting, t.RowOps = t.Clients+o.Clients, t.Waiting+o.Waiting, t.RowOps+o.RowOps
	t.hits, t.misses = t.hits+o.hits, t.misses+o.misses
	t.counted, t.fromCache = t.counted+o.counted, t.fromCache+o.fromCache
	t.NearHits, t.hasBeenNear = t.NearHits+o.NearHits, t.hasBeenNear || o.hasBeenNear
	sumInto(t.latency, o.latency)
}

// derive computes the ratios and the quantiles, which cannot be summed over sidecars.
func (t *totals) derive() {
	if reads := t.hits + t.misses; reads > 0 {
		t.HitRatio = new(t.hits / reads)
	}
	if t.counted > 0 {
		t.CacheShare = new(t.fromCache / t.counted)
	}
	t.P50, t.P99 = quantileMS(t.latency, .5), quantileMS(t.latency, .99)
}

// addCaches merges one sidecar's figures into the rows of the cache servers.
func addCaches(rows map[string]*cacheRow, i interval) {
	for name, up := range i.now.sumBy("cache_server_up", "server") {
		if rows[name] == nil {
			rows[name] = &cacheRow{Name: name, Up: true, probes: buckets{}}
		}
		rows[name].Up = rows[name].Up && up == 1
	}
	votes, degraded := i.now.sumBy("cache_server_votes", "server"), i.rates("cache_degraded_reads_total", "server")
	probes := i.histograms("cache_probe_seconds", func(l labels) string { return l["server"] })
	for name, c := range rows {
		c.Votes = max(c.Votes, votes[name]) // every sidecar counts the same votes
		c.Degraded += degraded[name]
		sumInto(c.probes, probes[name])
	}
}

// addShards merges one sidecar's figures into the rows of the shards.
func addShards(rows map[string]*shardRow, i interval) {
	gauge := func(metric string) map[string]float64 { return i.now.sumBy("shard_"+metric, "shard") }
	for name, up := range gauge("up") {
		if rows[name] == nil {
			rows[name] = &shardRow{Name: name, Up: true, loads: buckets{}, writes: buckets{}}
		}
		rows[name].Up = rows[name].Up && up == 1
	}
	inUse, limit, outbox := gauge("sessions_in_use"), gauge("sessions_limit"), gauge("outbox_rows")
	waiting, oldest := gauge("queue_waiting"), gauge("queue_oldest_seconds")
	admitted, shed := i.rates("shard_admitted_total", "shard"), i.rates("shard_shed_total", "shard")
	durations := i.histograms("shard_operation_seconds", func(l labels) string { return l["op"] + " " + l["shard"] })
	for name, s := range rows {
		s.Requests, s.Shed = s.Requests+admitted[name], s.Shed+shed[name]
		s.InUse, s.Limit, s.Waiting = s.InUse+inUse[name], s.Limit+limit[name], s.Waiting+waiting[name]
		s.Oldest, s.Outbox = max(s.Oldest, 1000*oldest[name]), max(s.Outbox, outbox[name])
		sumInto(s.loads, durations["load "+name])
		sumInto(s.writes, durations["write "+name])
	}
}

func sumInto[K comparable](sums, values map[K]float64) {
	for key, v := range values {
		sums[key] += v
	}
}

// quantileMS returns a quantile in milliseconds, or nil if the histogram is empty.
func quantileMS(b buckets, q float64) *float64 {
	seconds, ok := b.quantile(q)
	if !ok {
		return nil
	}
	return new(1000 * seconds)
}

// hottest returns the most used keys, in descending order.
func hottest(rates map[placedKey]float64) []hotKey {
	out := []hotKey{}
	for k, rate := range rates {
		out = append(out, hotKey{Key: k.key, On: k.on, Rate: rate})
	}
	slices.SortFunc(out, func(a, b hotKey) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), strings.Compare(a.Key, b.Key))
	})
	return out[:min(maxHotKeys, len(out))]
}

// highest returns up to n positive rates, in descending order.
func highest(rates map[string]float64, n int) []namedRate {
	out := []namedRate{}
	for name, rate := range rates {
		if rate > 0 {
			out = append(out, namedRate{name, rate})
		}
	}
	slices.SortFunc(out, func(a, b namedRate) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), strings.Compare(a.Name, b.Name))
	})
	return out[:min(n, len(out))]
}
