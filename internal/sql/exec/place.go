package exec

import (
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// Override is where a client says that statements go: to a shard, or to the owner of a key.
type Override struct {
	Shard string
	Key   []byte // nil: none
}

// OverrideOf returns what the comment of a statement says. It aliases the hint.
func OverrideOf(h syntax.Hint) Override { return Override{Shard: string(h.Shard), Key: h.Key} }

// Check says what a shard must confirm before it runs a statement.
type Check uint8

// The checks.
const (
	CheckNothing Check = iota
	CheckHome          // no table has been sharded that the sidecar takes for a home table
	CheckKeys          // it owns the statement's keys
	CheckAll           // it owns every key
)

// Placement is where one execution of a statement runs.
type Placement struct {
	Shard string // empty: any
	Check Check
	Keys  []bind.Key
	Every bool // the other shards run it too
	// Method is how the statement runs on several shards, beginning with Shard. Keys then narrows these.
	Method plan.Method
	Guess  Guess  // with Scatter; Place makes none
	Reason string // empty: the route's
	// Policies are those that would miss rows there. The statement must not run if one of them applies.
	Policies []bind.Policy
}

// WithPolicies adds those of the statement's policies that would miss rows there. An override is no exception: a client
// must not be able to choose the shard on which a policy hides nothing.
func (p Placement) WithPolicies(t *topology.Topology, policies []bind.Policy) Placement {
	onHome := p.Shard == t.Home() && (p.Method == plan.NoMethod || p.Method == plan.Reference)
	switch {
	case len(policies) == 0, p.Shard == "": // no row has the key, or the cursor's statement was checked
	case !onHome:
		p.Policies = policies
	default:
		p.Policies = slices.DeleteFunc(slices.Clone(policies), bind.Policy.RightOnHome)
		if len(p.Policies) > 0 && t.HomeOwnsAll() {
			p.Policies, p.Check = nil, CheckAll
		}
	}
	return p
}

// Place decides where a statement runs under t. own is the statement's override, and standing that of its transaction
// or its connection. The error is 0A000 for a statement that needs several shards, and has no method.
func Place(t *topology.Topology, r *plan.Route, own, standing Override) (Placement, error) {
	named := own.Shard
	if own.Key == nil {
		named = cmp.Or(named, standing.Shard)
	}
	namesKey := own.Key != nil || (standing.Key != nil && r.Target != plan.Home)
	switch {
	case named != "" && t.ShardIndex(named) < 0:
		return Placement{}, sqlerr.Refuse(sqlerr.UndefinedObject, "ringside nodes lists the shards.",
			"there is no shard %q", named)
	case named != "":
		return Placement{Shard: named, Reason: "the client names the shard"}, nil
	case r.Signals && len(t.Shards) > 1:
		return Placement{}, sqlerr.Refuse(sqlerr.NotSupported,
			"Name the shard with /* ringside: shard=NAME */, here and where you read pg_stat_activity.",
			"the statement may signal a server process, whose id can be another client's on each shard")
	case r.Target == plan.EveryShard:
		return Placement{Shard: t.Home(), Every: len(t.Shards) > 1}, nil
	case r.ParentLock.Table != "" && !t.HomeOwnsAll() && !namesKey:
		return placeParentLock(t, r)
	case r.Method == plan.Reference && (r.Target == plan.Home || t.HomeOwnsAll()):
		p := spread(t, r)
		if len(t.Shards) == 1 { // the table's trigger refuses the write if a copy exists by now
			p = Placement{Shard: t.Home()}
		}
		if r.Target != plan.Home {
			p.Check = CheckAll
		}
		return p, nil
	case r.Method == plan.Reference: // it reads sharded tables, in a stage before its write
		return Placement{Shard: t.Home(), Method: plan.Scatter, Reason: plan.Scatter.String()}, nil
	case r.Method != plan.NoMethod && r.DrawsIDs && !t.HomeOwnsAll():
		return spread(t, r), nil
	case own.Key != nil:
		return placeNamedKey(t, own.Key)
	case r.Target == plan.ByKey:
		p, err := placeKeys(t, r.Keys)
		locksCopy := r.Code.LocksCopy != "" && r.Method == plan.Scatter && p.Shard != t.Home() && standing.Key == nil
		if err != nil && r.Method != plan.NoMethod || locksCopy {
			return spread(t, r), nil
		}
		return p, err
	case standing.Key != nil && r.Target != plan.Home && !r.HasManyKeys(): // a statement's own keys come first
		return placeNamedKey(t, standing.Key)
	case r.Target == plan.AllRows && !t.HomeOwnsAll() && r.Method != plan.NoMethod:
		return spread(t, r), nil
	case r.Target == plan.AllRows && !t.HomeOwnsAll():
		return Placement{}, needsSeveral(r)
	case r.Target == plan.AllRows, r.Unknown && t.HomeOwnsAll():
		return Placement{Shard: t.Home(), Check: CheckAll}, nil
	case r.Target == plan.Home:
		return Placement{Shard: t.Home(), Check: CheckHome}, nil
	}
	return Placement{}, nil
}

func spread(t *topology.Topology, r *plan.Route) Placement {
	return Placement{Shard: t.Home(), Method: r.Method, Keys: r.Keys, Reason: r.Method.String()}
}

func placeParentLock(t *topology.Topology, r *plan.Route) (Placement, error) {
	lock := r.ParentLock
	if lock.Method == plan.NoMethod || (r.Sharded && r.Method == plan.NoMethod) {
		return Placement{}, sqlerr.Refuse(sqlerr.NotSupported, "Lock the rows by a plain SELECT, or use FOR NO KEY UPDATE.",
			"the statement would lock rows of the reference table %s in one shard's copy only", lock.Table)
	}
	return Placement{Shard: t.Home(), Method: lock.Method, Reason: plan.Lock.String()}, nil
}

func needsSeveral(r *plan.Route) error {
	return sqlerr.Refuse(sqlerr.NotSupported, r.Hint, "the statement needs several shards: %s", r.Reason)
}

func placeNamedKey(t *topology.Topology, key []byte) (Placement, error) {
	p, err := placeKeys(t, []bind.Key{{Text: key, Vnode: ring.Vnode(key)}})
	p.Reason = "the client names the key"
	return p, err
}

func placeKeys(t *topology.Topology, keys []bind.Key) (Placement, error) {
	if len(keys) == 0 { // no row can match
		return Placement{}, nil
	}
	shard := OwnerOf(t, keys[0])
	for _, key := range keys[1:] {
		if other := OwnerOf(t, key); other != shard {
			return Placement{}, sqlerr.Refuse(sqlerr.NotSupported, "Send one statement for each key.",
				"the statement needs several shards: its keys are on %s and %s", shard, other)
		}
	}
	return Placement{Shard: shard, Check: CheckKeys, Keys: keys}, nil
}

// ShardsWith returns the shards that own any of the keys, or without keys any row. The home shard comes first and the
// others by name: if all transactions take their sessions in one order, no two wait for each other.
func ShardsWith(t *topology.Topology, keys []bind.Key) (names []string) {
	owns := make([]bool, len(t.Shards))
	for _, key := range keys {
		owns[t.ShardIndex(OwnerOf(t, key))] = true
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

// inOrder returns each of some shards once, in the order of ShardsWith.
func inOrder(t *topology.Topology, shards []string) []string {
	rank := func(name string) int {
		if name == t.Home() {
			return -1
		}
		return t.ShardIndex(name)
	}
	slices.SortFunc(shards, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return slices.Compact(shards)
}

// OwnsRows reports whether a shard is among ShardsWith(t, nil).
func OwnsRows(t *topology.Topology, shard string) bool {
	i := t.ShardIndex(shard)
	return i >= 0 && ownsRows(t, i)
}

func ownsRows(t *topology.Topology, shard int) bool {
	return slices.Contains(t.ShardTable(), uint16(shard)) ||
		slices.ContainsFunc(t.Overrides, func(o topology.Override) bool { return o.Shard == t.Shards[shard].Name })
}

// OwnsAll reports whether t gives a shard all of some keys.
func OwnsAll(t *topology.Topology, shard string, keys []bind.Key) bool {
	return !slices.ContainsFunc(keys, func(key bind.Key) bool {
		i := t.ShardOf(key.Text, key.Vnode)
		return i == ring.None || t.Shards[i].Name != shard
	})
}

// OwnerOf returns the name of a key's shard.
func OwnerOf(t *topology.Topology, key bind.Key) string {
	if i := t.ShardOf(key.Text, key.Vnode); i != ring.None {
		return t.Shards[i].Name
	}
	return t.Home() // whose check refuses it
}
