package pgwire

import (
	"cmp"

	"ringside/internal/sqlroute"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// override is where a client says that statements go: to a shard, or to the owner of a key.
type override struct {
	shard string
	key   []byte // nil: none
}

func overrideOf(h sqlroute.Hint) override { return override{shard: string(h.Shard), key: h.Key} }

// check says what a shard must confirm before it runs a statement.
type check uint8

const (
	checkNothing check = iota
	checkHome          // no table has been sharded that the sidecar takes for a home table
	checkKeys          // it owns the statement's keys
	checkAll           // it owns every key
)

// placement is where a statement runs.
type placement struct {
	shard  string // empty: any
	check  check
	keys   []sqlroute.Key
	every  bool   // the other shards run it too
	reason string // empty: the route's
}

// place decides where a statement runs under t. own is the statement's override, and standing that of its transaction
// or its connection. The error is 0A000 for a statement that needs several shards.
func place(t *topology.Topology, r *sqlroute.Route, own, standing override) (placement, error) {
	named := own.shard
	if own.key == nil {
		named = cmp.Or(named, standing.shard)
	}
	switch {
	case named != "" && t.ShardIndex(named) < 0:
		return placement{}, refuse(stateUndefinedObject, "ringside nodes lists the shards.", "there is no shard %q", named)
	case named != "":
		return placement{shard: named, reason: "the client names the shard"}, nil
	case r.Target == sqlroute.EveryShard:
		return placement{shard: t.Home(), every: len(t.Shards) > 1}, nil
	case own.key != nil:
		return placeNamedKey(t, own.key)
	case r.Target == sqlroute.ByKey:
		return placeKeys(t, r.Keys)
	case standing.key != nil && r.Target != sqlroute.Home:
		return placeNamedKey(t, standing.key)
	case r.Target == sqlroute.AllRows && !t.HomeOwnsAll():
		return placement{}, refuse(stateNotSupported, r.Hint, "the statement needs several shards: %s", r.Reason)
	case r.Target == sqlroute.AllRows, r.Unknown && t.HomeOwnsAll():
		return placement{shard: t.Home(), check: checkAll}, nil
	case r.Target == sqlroute.Home:
		return placement{shard: t.Home(), check: checkHome}, nil
	}
	return placement{}, nil
}

func placeNamedKey(t *topology.Topology, key []byte) (placement, error) {
	p, err := placeKeys(t, []sqlroute.Key{{Text: key, Vnode: ring.Vnode(key)}})
	p.reason = "the client names the key"
	return p, err
}

func placeKeys(t *topology.Topology, keys []sqlroute.Key) (placement, error) {
	if len(keys) == 0 { // no row can match
		return placement{}, nil
	}
	shard := ownerOf(t, keys[0])
	for _, key := range keys[1:] {
		if other := ownerOf(t, key); other != shard {
			return placement{}, refuse(stateNotSupported, "Send one statement for each key.",
				"the statement needs several shards: its keys are on %s and %s", shard, other)
		}
	}
	return placement{shard: shard, check: checkKeys, keys: keys}, nil
}

// ownerOf returns the name of a key's shard.
func ownerOf(t *topology.Topology, key sqlroute.Key) string {
	if i := t.ShardOf(key.Text, key.Vnode); i != ring.None {
		return t.Shards[i].Name
	}
	return t.Home() // whose check refuses it
}
