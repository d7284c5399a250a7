package operator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/shard"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const (
	// A shard's system catalogs cannot be read; only a warning while the reading is slow, or no command fails for it.
	shardCatalogs admin.ProblemKind = "shard_catalogs"
)

// readingFindings names the readings of the system catalogs that are slow or fail in this sidecar. It does no I/O.
func (r *Reporter) readingFindings(t *topology.Topology, now time.Time) (f findings) {
	for _, sh := range t.Shards {
		if r.Fleet.Down(sh.Name) == nil {
			slow, failing := r.Catalogs.Delays(sh.Name, now)
			f.include(delayFindings(sh.Name, slow, failing))
		}
	}
	return f
}

// delayFindings words the delays of one shard. Pure.
func delayFindings(name string, slow, failing schema.Delay) (f findings) {
	waiting := func(d schema.Delay) string {
		names := each.Map(d.Waiting, func(p schema.Purpose) string { return string(p) })
		return "waiting for it: " + strings.Join(names, ", ")
	}
	if len(failing.Waiting) > 0 {
		p := admin.Problem{
			Kind: shardCatalogs, Subject: name, What: "the reading of the system catalogs of shard " + name + " fails",
			Detail: shard.Cause(failing.Err) + "; " + waiting(failing),
			Cure:   "end the transaction that locks ringside's tables, or give the shard more connections",
		}
		if pgcatalog.Recurs(failing.Err) {
			p.Cure = pgcatalog.CureOf(failing.Err)
		}
		if slices.Contains(failing.Waiting, schema.ForRows) || slices.Contains(failing.Waiting, schema.ForRouting) {
			f.add(p)
		} else {
			f.warn(p)
		}
	} else if len(slow.Waiting) > 0 {
		f.warn(admin.Problem{
			Kind: shardCatalogs, Subject: name, What: "the reading of the system catalogs of shard " + name + " is slow",
			Detail: fmt.Sprintf("%v so far; %s", slow.For.Round(time.Second), waiting(slow)),
			Cure:   "wait for its end; if that takes minutes, run VACUUM ANALYZE on the shard, and look at its load",
		})
	}
	return f
}
