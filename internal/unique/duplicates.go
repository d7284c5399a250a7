package unique

import (
	"slices"

	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// Index is an index in which rows with different shard keys can conflict. Each partition has its own.
type Index struct {
	OID       uint32 `json:"oid"`
	Name      string `json:"name"`  // quoted
	Index     string `json:"index"` // schema.name, unquoted, of it or of the one that it is a partition of
	Table     string `json:"table"` // quoted
	Root      string `json:"root"`  // likewise of its table
	Enforced  bool   `json:"enforced"`
	Inherited bool   `json:"inherited"` // from a partitioned index
	// Obstacle says what keeps ringside's role from enforcing it, and Cure what to do. Both are empty if nothing does.
	Obstacle string `json:"obstacle"`
	Cure     string `json:"cure"`
}

// Indexes lists those of the home shard.
func (c *Cluster) Indexes(caller Caller, t *topology.Topology) ([]Index, error) {
	list := c.plainCall(t.Home(), Aside, request{Op: "list", Except: c.Survey(t).except})
	answers, err := c.askUnblocked(caller, []Call{list})
	if err != nil {
		return nil, err
	}
	return answers[0].Indexes, nil
}

// Adopt lists the indexes of the first of some shards, and on all of them gives their tables the trigger. With recent
// it takes only those that the caller's transaction has made, so that the trigger is committed with the index.
func (s *Scope) Adopt(caller Caller, shards []string, recent bool) ([]Index, error) {
	c := s.cluster
	calls := each.Map(shards, func(shard string) Call {
		return c.plainCall(shard, Inside, request{Op: "list", Recent: recent, Install: true, Except: s.except})
	})
	answers, err := c.askUnblocked(caller, calls)
	if err != nil {
		return nil, err
	}
	indexes := answers[0].Indexes
	for _, a := range answers[1:] {
		for _, there := range a.Indexes { // the role's rights may differ
			if i := slices.IndexFunc(indexes, func(x Index) bool { return x.Name == there.Name }); i >= 0 && there.Obstacle != "" {
				indexes[i].Obstacle, indexes[i].Cure = there.Obstacle, there.Cure
			}
		}
	}
	return indexes, nil
}

// NewlyUnprobed returns an enforced index that the caller's transaction has left with an Obstacle on one of some
// shards, or nil. One that has an Obstacle without that transaction too does not count, so that it can be migrated.
func (s *Scope) NewlyUnprobed(caller Caller, shards []string) (*Index, error) {
	c, list := s.cluster, request{Op: "list", Unprobed: true, Except: s.except}
	calls := each.Map(shards, func(shard string) Call { return c.plainCall(shard, Inside, list) })
	own, err := c.askUnblocked(caller, calls)
	for i, a := range own {
		unprobed := each.Filter(a.Indexes, func(index Index) bool { return index.Enforced })
		if len(unprobed) == 0 {
			continue
		}
		committed, err := c.askUnblocked(caller, []Call{c.plainCall(shards[i], Aside, list)})
		if err != nil {
			return nil, err
		}
		for _, index := range unprobed {
			// A renaming keeps the OID, and a rewrite of the table keeps the name.
			same := func(old Index) bool { return old.OID == index.OID || old.Index == index.Index }
			if !slices.ContainsFunc(committed[0].Indexes, same) {
				return &index, nil
			}
		}
	}
	return nil, err
}

// Duplicate is a value that rows on two shards have.
type Duplicate struct {
	*Violation
	Shards [2]string
}

// FindDuplicate returns one of an index, or nil if it has none. It reads the table once on each shard but the last, and
// looks its values up on the later ones. Writers may go on meanwhile, if they are checked.
func (s *Scope) FindDuplicate(caller Caller, index Index) (*Duplicate, error) {
	for i, shard := range s.Shards[:len(s.Shards)-1] {
		for block, seen := int64(0), 0; ; {
			found, next, err := s.compareBlocks(caller, index, shard, block, s.Shards[i+1:])
			switch {
			case err != nil:
				return nil, err
			case found != nil && seen == 2:
				return found, nil
			case found != nil: // the value may have passed from one row to the other between the two reads
				seen++
				continue
			}
			if block, seen = next, 0; block == 0 {
				break
			}
		}
	}
	return nil, nil
}

func (s *Scope) compareBlocks(
	caller Caller, index Index, shard string, block int64, others []string,
) (found *Duplicate, next int64, err error) {
	scanned, err := s.cluster.askUnblocked(caller,
		[]Call{s.call(shard, Either, request{Op: "scan", Name: index.Name, Block: block})})
	if err != nil {
		return nil, 0, err
	}
	if next = scanned[0].Next; len(scanned[0].Batches) == 0 {
		return nil, next, nil
	}
	calls := each.Map(others, func(other string) Call {
		return s.call(other, Either, request{Op: "probe", Only: index.Index, Batches: scanned[0].Batches})
	})
	answers, err := s.cluster.askUnblocked(caller, calls)
	for i, a := range answers {
		if a.Violation != nil {
			return &Duplicate{a.Violation, [2]string{shard, others[i]}}, next, nil
		}
	}
	return nil, next, err
}
