package admin

import (
	"ringside/internal/each"
	"ringside/sidecar/admin/internal/payload"
)

// readings is what is measured of the servers and the sidecars, as opposed to what the topology says of them.
type readings struct {
	status       Status
	figures      *Figures // nil: the sidecars have not answered yet
	probes       []ServerProgress
	usage        []CacheUsage
	pools        []Pool
	invalidation []Following
}

// usageRow is the memory and the keys of a cache server in its table.
type usageRow struct{ CacheUsage }

// Filled is how much of its maximum the server uses, from 0 to 100. The server must have a maximum.
func (r usageRow) Filled() float64 { return min(100, 100*float64(r.UsedBytes)/float64(r.MaxBytes)) }

// lookups sums the lookups of keys on all cache servers.
type lookups struct {
	Rate     float64 // per second
	HitRatio float64 // may be unknown
}

// Lookups returns those of the servers that were measured. v must have Figures.
func (v *view) Lookups() lookups {
	var hits, misses float64
	for _, c := range v.Figures.Caches {
		hits += max(c.Hits, 0)
		misses += max(c.Misses, 0)
	}
	return lookups{Rate: hits + misses, HitRatio: hitRatio(hits, misses)}
}

// invalidationRow is how a shard's changes are followed, in its table.
type invalidationRow struct {
	Mark          mark
	Follower      string
	LagMS         float64 // may be unknown
	HasSlot       bool
	RetainedBytes int64
}

// poolRow is one shard's pool in its table.
type poolRow struct {
	Pool
	Mark mark
}

// addTo puts the readings into the rows of v.
func (r readings) addTo(v *view) {
	for i := range v.Caches {
		r.addToCache(&v.Caches[i])
	}
	for i := range v.Shards {
		r.addToShard(&v.Shards[i])
	}
	for i := range v.Members {
		r.addToMember(&v.Members[i])
	}
	v.Pools = each.Map(r.pools, func(p Pool) poolRow { return poolRow{p, poolMark(p)} })
	v.Figures = r.figures
}

func (r readings) addToCache(row *serverRow) {
	probe, _ := each.Find(r.probes, func(p ServerProgress) bool { return p.Name == row.Name })
	row.Marks = stateMarks(r.status, "cache", row.Name, string(row.State), !probe.Well && probe.Fault != "")
	usage, _ := each.Find(r.usage, func(u CacheUsage) bool { return u.Name == row.Name })
	if answers := usage.Policy != ""; answers {
		row.Usage = &usageRow{usage}
	}
	if r.figures == nil {
		return
	}
	if load, ok := each.Find(r.figures.Caches, func(c payload.CacheTraffic) bool { return c.Name == row.Name }); ok {
		row.Load = &load
	}
}

func (r readings) addToShard(row *serverRow) {
	pool, _ := each.Find(r.pools, func(p Pool) bool { return p.Name == row.Name })
	row.Marks = stateMarks(r.status, "shard", row.Name, string(row.State), pool.State == "down")
	f, _ := each.Find(r.invalidation, func(f Following) bool { return f.Name == row.Name })
	row.Invalidation = invalidationRow{
		Mark:     invalidationMark(r.status, row.Name, f, row.Marks[0].Level != levelBad),
		Follower: f.Follower, LagMS: unknown, HasSlot: f.Slot != "", RetainedBytes: f.RetainedBytes,
	}
	if f.LagMS != nil {
		row.Invalidation.LagMS = float64(*f.LagMS)
	}
}

func (r readings) addToMember(row *memberRow) {
	row.Marks = stateMarks(r.status, "sidecar", row.Name, row.State, false)
	if r.figures == nil {
		return
	}
	if own, ok := each.Find(r.figures.Sidecars, func(s SidecarTraffic) bool { return s.Name == row.Name }); ok {
		row.Traffic = &own.Traffic
	}
}
