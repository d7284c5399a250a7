package mover

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/each"
)

// refusals says what on one shard speaks against the move, without naming the shard. Pure.
func (f *shardFacts) refusals(leaving, coming []uint16) (out []string) {
	refuse := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if f.version < schemaVersion {
		refuse("its schema is of version %d: restart a sidecar of this version, or let its role change the schema",
			f.version)
		return out
	}
	if !f.ringside {
		refuse("the role that this sidecar is there may not change what belongs to ringside: " +
			"it must be the one that installed it, or a member of that")
	}
	out = append(out, unmovable(f.tables, f.required, f.found)...)
	if f.busy > 0 {
		refuse("%d of the vnodes are in another move that has not been cleaned up: see ringside move status", f.busy)
	}
	if len(coming) > 0 && f.taken > 0 && f.busy == 0 {
		refuse("it owns %d of the vnodes already, although the shard map gives them to others", f.taken)
	}
	if f.owns && len(coming) > 0 {
		refuse("it owns the shard key already, although the map places it elsewhere")
	}
	if f.rows != "" && len(coming) > 0 && f.busy == 0 { // another move's rows may be the only copies
		refuse("table %s holds rows of what is to come already: they would be lost; look at them, then delete them",
			f.rows)
	}
	if f.old != "" && len(leaving) > 0 {
		refuse("a transaction that has written is open for long (%s): the cut-over would wait for it", f.old)
	}
	return out
}

// unmovable says why the tables of one shard cannot be moved. The plan asks, and each cut-over asks again. Pure.
func unmovable(tables []table, required []requirement, found []check.Finding) (out []string) {
	for _, r := range required {
		if why := r.unmet(tables); why != "" {
			out = append(out, why)
		}
	}
	return each.Distinct(append(out, check.Texts(found, check.Finding.Blocks)...))
}

// is reports whether it is the table that a keyspace names, as far as the name tells.
func (t *table) is(keyspace string) bool {
	schema, name, both := strings.Cut(keyspace, ".")
	if !both {
		return t.Relation == keyspace
	}
	return t.Schema == schema && t.Relation == name
}

// attaching is the command by which an operator guards it again.
func (t *table) attaching(keyspaces []string) string {
	name := t.Schema + "." + t.Relation
	if i := slices.IndexFunc(keyspaces, t.is); i >= 0 {
		name = keyspaces[i]
	}
	return check.ShardCommand(name, t.ShardColumn)
}

// shardReasons gathers what shards say, so that a reason that several of them give is told once.
type shardReasons struct {
	order  []string
	shards map[string][]string // by reason
}

func (r *shardReasons) add(shard string, reasons []string) {
	if r.shards == nil {
		r.shards = map[string][]string{}
	}
	for _, why := range reasons {
		if r.shards[why] == nil {
			r.order = append(r.order, why)
		}
		r.shards[why] = append(r.shards[why], "shard "+shard)
	}
}

func (r *shardReasons) list() []string {
	return each.Map(r.order, func(why string) string { return strings.Join(r.shards[why], ", ") + ": " + why })
}
