package twempool

import (
	"fmt"
	"slices"
)

// Parts is the number of hand-overs by which a member's keys move. With one, full servers would evict half of their
// keys.
const Parts = 8

// PartOf returns the part that the keys of a vnode are in.
func PartOf(vnode uint16) int { return int(vnode) % Parts }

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
	// Since is the epoch in which the hand-over of the part Moved began; 0: none is under way.
	Since uint64 `json:"since,omitempty"`
	// Moved is the number of its parts that are on the ring. They move in their order.
	Moved int `json:"moved,omitempty"`
}

// FirstHeld returns the first part that the member holds, which is Parts if there is none. It holds all later ones too.
func (m Member) FirstHeld() int {
	if m.Since > 0 {
		return m.Moved + 1
	}
	return m.Moved
}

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

// PlacesLike reports whether two pools have the same settings and members, however far those have moved.
func (p *Pool) PlacesLike(other *Pool) bool {
	same := func(a, b Member) bool { return a.Cache == b.Cache && a.Server == b.Server }
	return p.Settings == other.Settings && slices.EqualFunc(p.Members, other.Members, same)
}

// Intact reports whether twemproxy itself still finds all keys. It is false for a nil pool.
func (p *Pool) Intact() bool {
	return p != nil && !slices.ContainsFunc(p.Members, func(m Member) bool { return m.FirstHeld() > 0 })
}

// Moving reports whether a member is handing a part over. It is false for a nil pool.
func (p *Pool) Moving() bool {
	return p != nil && slices.ContainsFunc(p.Members, func(m Member) bool { return m.Since > 0 })
}

// Moved reports whether all keys are on the ring.
func (p *Pool) Moved() bool {
	return !slices.ContainsFunc(p.Members, func(m Member) bool { return m.Moved < Parts })
}
