package pgwire

import (
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// override is where a client says that statements go: to a shard, or to the owner of a key.
type override struct {
	shard string
	key   []byte // nil: none
}

func overrideOf(h syntax.Hint) override { return override{shard: string(h.Shard), key: h.Key} }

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
	shard string // empty: any
	check check
	keys  []bind.Key
	every bool // the other shards run it too
	// method is how the engine runs the statement on several shards, beginning with shard. Keys then narrows these.
	method plan.Method
	reason string // empty: the route's
	// policies are those that would miss rows there. The statement must not run if one of them applies.
	policies []bind.Policy
}

// place decides where a statement runs under t. own is the statement's override, and standing that of its transaction
// or its connection. The error is 0A000 for a statement that needs several shards, and has no method.
func place(t *topology.Topology, r *plan.Route, own, standing override) (placement, error) {
	named := own.shard
	if own.key == nil {
		named = cmp.Or(named, standing.shard)
	}
	switch {
	case named != "" && t.ShardIndex(named) < 0:
		return placement{}, refuse(stateUndefinedObject, "ringside nodes lists the shards.", "there is no shard %q", named)
	case named != "":
		return placement{shard: named, reason: "the client names the shard"}, nil
	case r.Target == plan.EveryShard:
		return placement{shard: t.Home(), every: len(t.Shards) > 1}, nil
	case r.Method == plan.Reference && (r.Target == plan.Home || t.HomeOwnsAll()):
		p := spread(t, r)
		if len(t.Shards) == 1 { // the table's trigger refuses the write if a copy exists by now
			p = placement{shard: t.Home()}
		}
		if r.Target != plan.Home {
			p.check = checkAll
		}
		return p, nil
	case r.Method == plan.Reference:
		return placement{}, needsSeveral(r)
	case r.Method == plan.Insert && r.DrawsIDs && !t.HomeOwnsAll():
		return spread(t, r), nil
	case own.key != nil:
		return placeNamedKey(t, own.key)
	case r.Target == plan.ByKey:
		p, err := placeKeys(t, r.Keys)
		if err != nil && r.Method != plan.NoMethod {
			return spread(t, r), nil
		}
		return p, err
	case standing.key != nil && r.Target != plan.Home:
		return placeNamedKey(t, standing.key)
	case r.Target == plan.AllRows && !t.HomeOwnsAll() && r.Method != plan.NoMethod:
		return spread(t, r), nil
	case r.Target == plan.AllRows && !t.HomeOwnsAll():
		return placement{}, needsSeveral(r)
	case r.Target == plan.AllRows, r.Unknown && t.HomeOwnsAll():
		return placement{shard: t.Home(), check: checkAll}, nil
	case r.Target == plan.Home:
		return placement{shard: t.Home(), check: checkHome}, nil
	}
	return placement{}, nil
}

func spread(t *topology.Topology, r *plan.Route) placement {
	return placement{shard: t.Home(), method: r.Method, keys: r.Keys, reason: r.Method.String()}
}

func needsSeveral(r *plan.Route) error {
	return refuse(stateNotSupported, r.Hint, "the statement needs several shards: %s", r.Reason)
}

func placeNamedKey(t *topology.Topology, key []byte) (placement, error) {
	p, err := placeKeys(t, []bind.Key{{Text: key, Vnode: ring.Vnode(key)}})
	p.reason = "the client names the key"
	return p, err
}

func placeKeys(t *topology.Topology, keys []bind.Key) (placement, error) {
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

// shardsWith returns the shards that own any of the keys, or without keys any row. The home shard comes first and the
// others by name: if all workers take their sessions in one order, no two wait for each other.
func shardsWith(t *topology.Topology, keys []bind.Key) (names []string) {
	owns := make([]bool, len(t.Shards))
	for _, key := range keys {
		owns[t.ShardIndex(ownerOf(t, key))] = true
	}
	for i, s := range t.Shards {
		switch {
		case !owns[i] && (len(keys) > 0 || !ownsRows(t, i)):
		case s.Name == t.Home():
			names = slices.Insert(names, 0, s.Name)
		default:
			names = append(names, s.Name)
		}
	}
	return names
}

func ownsRows(t *topology.Topology, shard int) bool {
	return slices.Contains(t.ShardTable(), uint16(shard)) ||
		slices.ContainsFunc(t.Overrides, func(o topology.Override) bool { return o.Shard == t.Shards[shard].Name })
}

// ownerOf returns the name of a key's shard.
func ownerOf(t *topology.Topology, key bind.Key) string {
	if i := t.ShardOf(key.Text, key.Vnode); i != ring.None {
		return t.Shards[i].Name
	}
	return t.Home() // whose check refuses it
}
