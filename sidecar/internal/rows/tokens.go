package rows

import (
	"context"
	"slices"

	"ringside/internal/each"
	"ringside/internal/tabletoken"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// This file has what differs for the tokens of cached results. Otherwise they pass through the row service as keys do.

// EndCatalog returns when no reader can be given a result from before the call, once the caller has waited for
// r.NotBefore and r.Waits. It follows committed DDL. The error wraps shard.ErrOutcomeUnknown.
//
// Readers find that token by the home shard's view alone, so DDL needs no other shard. The home shard is asked whether
// results are cached, since this sidecar may not have heard of the first enrolment yet.
func (s *Service) EndCatalog(ctx context.Context, r *origin.Report) error {
	t := s.current()
	if !t.CachesResults() {
		if _, by, err := s.History.View(ctx, t.Home()); err != nil || !by.CachesResults() {
			return nil // no sidecar serves results without the home shard
		}
	}
	return unacknowledged(s.invalidateKeys(ctx, t.Home(), []keyspace.Key{tabletoken.Catalog.Key()}, r, s.cfg.Outbox))
}

// tokenKeys returns the keys of the tokens in a report. It goes by what the shard has told, and not by the enrolment in
// this sidecar's topology, which may be older than the trigger.
func tokenKeys(r *origin.Report) []keyspace.Key {
	return each.Map(r.Tokens(), tabletoken.ID.Key)
}

// countersOf returns the counters of the tables that have tokens among keys, each once. usage may be nil.
func countersOf(usage *tabletoken.Usage, t *topology.Topology, keys []keyspace.Key) []*tabletoken.Counter {
	var tables []string
	for i := range keys {
		if usage == nil || !tabletoken.Is(keys[i].Keyspace) {
			continue
		}
		id, _ := tabletoken.Parse(keys[i].Text)
		if name := t.Token(id).Name; name != "" {
			tables = each.AppendNew(tables, name)
		}
	}
	return each.Map(tables, func(name string) *tabletoken.Counter { return usage.Of(tabletoken.Of(name)) })
}

// anyElsewhere reports whether t has the row of one of the keys on another shard than the named one.
func anyElsewhere(t *topology.Topology, name string, keys []keyspace.Key) bool {
	return slices.ContainsFunc(keys, func(k keyspace.Key) bool {
		if tabletoken.Is(k.Keyspace) {
			return false
		}
		i := t.RowShard(&k)
		return i == ring.None || t.Shards[i].Name != name
	})
}

// withholding returns the shards whose outboxes must take a key that was changed on the named one, after the commit.
// For a table's token those are all, since its changed rows may have moved to any by now.
func withholding(t *topology.Topology, name string, k *keyspace.Key) []string {
	if id, isToken := tabletoken.Parse(k.Text); !isToken || id == tabletoken.Catalog {
		return []string{name}
	}
	return each.Map(t.Shards, func(s topology.Shard) string { return s.Name })
}
