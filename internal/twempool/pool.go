package twempool

import (
	"fmt"
	"slices"
)

// Pool is a pool of twemproxy, and how far its keys have moved. It is immutable once it is in a topology.
type Pool struct {
	Settings
	Members []Member `json:"members"` // sorted by Cache

	placement *Placement // set by Compiled
}

// Member is a cache server that belongs to the pool.
type Member struct {
	Cache string `json:"cache"` // its name in the topology
	Server
	// Since is the epoch in which the hand-over of its keys began; 0: none is under way.
	Since uint64 `json:"since,omitempty"`
	// Moved says that its keys are on the ring.
	Moved bool `json:"moved,omitempty"`
}

// Holding reports whether the member serves its keys, and is not handing them over.
func (m Member) Holding() bool { return m.Since == 0 && !m.Moved }

// Compiled returns a pool like p that can place keys. The error says what is wrong with p.
func (p *Pool) Compiled() (*Pool, error) {
	if p.placement != nil {
		return p, nil
	}
	var servers []Server
	for _, m := range p.Members {
		servers = append(servers, m.Server)
	}
	placement, err := New(p.Settings, servers)
	if err != nil {
		return nil, fmt.Errorf("twemproxy's pool: %w", err)
	}
	return &Pool{Settings: p.Settings, Members: p.Members, placement: placement}, nil
}

// Placement returns where twemproxy puts keys, by the indexes of Members. The pool must be compiled, as that of a
// topology is.
func (p *Pool) Placement() *Placement { return p.placement }

// Changed returns a copy of p in which change was applied to each member. It may change only Since and Moved.
func (p *Pool) Changed(change func(m *Member)) *Pool {
	next := *p
	next.Members = slices.Clone(p.Members)
	for i := range next.Members {
		change(&next.Members[i])
	}
	return &next
}

// Intact reports whether twemproxy itself still finds all keys. It is false for a nil pool.
func (p *Pool) Intact() bool {
	return p != nil && !slices.ContainsFunc(p.Members, func(m Member) bool { return !m.Holding() })
}

// Moving reports whether a member is handing its keys over. It is false for a nil pool.
func (p *Pool) Moving() bool {
	return p != nil && slices.ContainsFunc(p.Members, func(m Member) bool { return m.Since > 0 })
}

// Moved reports whether all keys are on the ring.
func (p *Pool) Moved() bool {
	return !slices.ContainsFunc(p.Members, func(m Member) bool { return !m.Moved })
}
